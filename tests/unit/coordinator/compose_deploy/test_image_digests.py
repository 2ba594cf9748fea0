"""Deployments from the console pin registry tags."""

from cloudless.core.model import ArtifactKind

WEB = "services: {web: {image: 'web:1', pull_policy: always}}"


async def test_a_missing_image_is_a_problem_and_a_moved_tag_is_a_release(shop):
    await shop.push(ArtifactKind.IMAGE, "other:1", "v1")  # This adds a node.
    shop.images.registry = {}
    assert "cannot pull image web:1" in (await shop.plan(WEB)).plan.problems[0].message
    shop.images.registry["web:1"] = "sha256:old"
    await shop.deploy(WEB)
    assert shop["web"].spec.registry_digest == "sha256:old"
    shop.images.registry["web:1"] = "sha256:new"
    assert "a new version of image web:1" in (await shop.plan(WEB)).plan.warnings[-1]
    assert ((await shop.deploy(WEB)).release, shop["web"].spec.registry_digest) == (2, "sha256:new")
