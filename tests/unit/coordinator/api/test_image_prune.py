"""`image prune` against the real handlers deletes only the pushed images that nothing references."""

import asyncio
import json
from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner

from cloudless.adapters.grpc.channel import INSECURE
from cloudless.agent.coordinators.artifacts import ArtifactReporter
from cloudless.cli.main import cli
from cloudless.core import keys
from cloudless.core.artifacts.artifact_catalog import COUNT_MAX, list_artifacts, require_pushable
from cloudless.core.artifacts.image_references import list_registry_images, list_unreferenced_images
from cloudless.core.model import (
    ArtifactKind,
    ArtifactRecord,
    ArtifactVersion,
    BackupRepository,
    ExecutorKind,
    TaskDesired,
    VolumeSnapshot,
)
from cloudless.errors import Conflict, Unavailable
from tests.harness.builders import TestCluster, build_malformed, build_task_template, build_workload
from tests.unit.coordinator.api.artifacts_fixtures import serving
from tests.unit.coordinator.leading import CLOCK

DOCKER = {"executor": ExecutorKind.DOCKER}
DAY_MS = 86_400_000


def build_entry(name, namespace="default", kind=ArtifactKind.IMAGE, pushed_at_ms=1):
    versions = (ArtifactVersion(digest=f"digest-{name}", pushed_at_ms=pushed_at_ms),)
    record = ArtifactRecord(namespace=namespace, kind=kind, name=name, versions=versions)
    return keys.artifact(namespace, kind.value, name), record


def list_names(images):
    return [f"{stored.record.namespace}/{stored.record.name}" for stored in images]


def test_a_workload_a_revision_and_a_task_each_reference_an_image_in_their_own_namespace():
    cluster = TestCluster()
    for name in ("shop:old", "shop:new", "shop:task", "shop:latest", "shop:unused"):
        cluster.put(*build_entry(name))
    cluster.put(*build_entry("shop:new", "staging"))
    cluster.put(*build_entry("site", kind=ArtifactKind.FOLDER))
    cluster.add_workload(build_workload(image="shop:old", image_digest="digest-shop:old", **DOCKER))
    cluster.update_workload(image="shop:new", image_digest="digest-shop:new")
    cluster.add_workload(build_workload("unpinned", uid="uid-2", image="docker.io/library/shop", **DOCKER))
    spec = build_task_template(image="shop:task", image_digest="digest-shop:task", **DOCKER)
    task = TaskDesired(
        id="t1", namespace="default", workload="w", workload_uid="u", task_generation=1, slot=0, node_id="n1", spec=spec
    )
    cluster.put(keys.task_desired("t1"), task)
    assert list_names(list_unreferenced_images(cluster.machine, "", 1)) == ["default/shop:unused", "staging/shop:new"]
    assert list_names(list_unreferenced_images(cluster.machine, "staging", 1)) == ["staging/shop:new"]
    assert list_unreferenced_images(cluster.machine, "", 0) == []


def test_the_registry_images_of_all_namespaces_and_revisions_are_referenced():
    cluster = TestCluster()
    cluster.add_workload(build_workload(image="app:v1", **DOCKER))
    cluster.update_workload(image="app:v2")
    cluster.add_workload(build_workload("db", "shop", "uid-2", image="postgres:16", replicas=0, **DOCKER))
    cluster.add_workload(build_workload("pushed", uid="uid-3", image="shop:1", image_digest="digest", **DOCKER))
    assert list_registry_images(cluster.machine) == ["app:v1", "app:v2", "postgres:16"]


def test_no_image_is_unreferenced_while_a_workload_cannot_be_decoded():
    cluster = TestCluster()
    cluster._fold(1, [build_malformed(keys.workload("default", "web"), 1)])
    with pytest.raises(Conflict, match="cannot determine which images are in use"):
        list_unreferenced_images(cluster.machine, "", 1)
    with pytest.raises(Conflict, match="cannot determine which images are in use"):
        list_registry_images(cluster.machine)


def test_the_error_at_the_push_limit_names_the_prune_command():
    cluster = TestCluster()
    for number in range(COUNT_MAX):
        cluster.put(*build_entry(f"shop:c{number}", "shop"))
    with pytest.raises(Conflict) as caught:
        require_pushable(cluster.machine, "shop", ArtifactKind.IMAGE, "shop:next")
    assert "`cloudless image prune -n shop`" in caught.value.hint


@pytest.fixture
async def pipeline(tmp_path):
    """A cluster to which a pipeline has pushed one tag for each release. Only `shop:c3` is deployed."""
    async with serving(tmp_path) as served:
        for name, age_ms in (("shop:c1", 9 * DAY_MS), ("shop:c2", DAY_MS), ("shop:c3", DAY_MS), ("shop:c4", 0)):
            await served.cluster.put(*build_entry(name, pushed_at_ms=CLOCK.wall_ms() - age_ms))
        await served.cluster.add_workload(build_workload(image="shop:c3", image_digest="digest-shop:c3", **DOCKER))
        yield served


async def prune(served, *arguments, stdin=None):
    command = ["--coordinator", served.address, "image", "prune", *arguments]
    return await asyncio.to_thread(CliRunner().invoke, cli, command, input=stdin)


def list_tags(served):
    return [stored.record.name.removeprefix("shop:") for stored in list_artifacts(served.cluster.replica.machine)]


@pytest.mark.parametrize(
    ("arguments", "reported", "remaining"),
    [
        (["--yes"], ["shop:c1", "shop:c2"], ["c3", "c4"]),
        (["--dry-run"], ["shop:c1", "shop:c2"], ["c1", "c2", "c3", "c4"]),
        (["--yes", "--older-than", "7d"], ["shop:c1"], ["c2", "c3", "c4"]),
        (["--yes", "--older-than", "0"], ["shop:c1", "shop:c2", "shop:c4"], ["c3"]),
        (["--yes", "--namespace", "staging"], [], ["c1", "c2", "c3", "c4"]),
    ],
)
async def test_prune_deletes_old_unreferenced_tags_and_reports_them(pipeline, arguments, reported, remaining):
    result = await prune(pipeline, *arguments, "-o", "json")
    assert result.exit_code == 0, result.output
    assert [image["name"] for image in json.loads(result.stdout)] == reported
    assert list_tags(pipeline) == remaining


async def test_prune_honors_the_namespace_from_the_environment_as_its_help_states(pipeline, monkeypatch):
    monkeypatch.setenv("CLOUDLESS_NAMESPACE", "staging")
    assert ((await prune(pipeline, "--yes")).exit_code, len(list_tags(pipeline))) == (0, 4)
    text = " ".join((await prune(pipeline, "--help")).stdout.split())
    assert "unless --namespace, CLOUDLESS_NAMESPACE or the context selects a namespace" in text


@pytest.mark.parametrize(("answer", "remaining"), [("y\n", 2), ("n\n", 4), ("", 4)])
async def test_prune_lists_the_images_and_deletes_them_only_after_confirmation(
    pipeline, monkeypatch, answer, remaining
):
    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: True)
    result = await prune(pipeline, stdin=answer)
    assert "shop:c1 in namespace default" in result.stderr
    assert "Permanently delete 2 images" in result.stderr
    assert (len(list_tags(pipeline)), result.exit_code == 0) == (remaining, answer == "y\n")


async def test_an_image_that_is_pushed_again_during_the_prompt_is_kept(pipeline, monkeypatch):
    loop = asyncio.get_running_loop()

    def push_while_the_user_reads(*_, **__):
        asyncio.run_coroutine_threadsafe(pipeline.cluster.put(*build_entry("shop:c1")), loop).result()

    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: True)
    monkeypatch.setattr(click, "confirm", push_while_the_user_reads)
    result = await prune(pipeline)
    assert "image shop:c1 in namespace default was not deleted" in result.stderr
    assert (result.exit_code, list_tags(pipeline)) == (5, ["c1", "c3", "c4"])


async def test_an_agent_receives_the_referenced_registry_images_only_from_a_reachable_coordinator(pipeline):
    await pipeline.cluster.add_workload(build_workload("db", uid="uid-2", image="postgres:16", **DOCKER))
    links = SimpleNamespace(primary=SimpleNamespace(address=pipeline.address))
    gate = SimpleNamespace(head=SimpleNamespace(revision_seen=0))
    reporter = ArtifactReporter("n1", None, links, gate, {}, INSECURE, CLOCK)
    assert await reporter.fetch_registry_images() == ["postgres:16"]
    links.primary = None
    with pytest.raises(Unavailable):
        await reporter.fetch_registry_images()


@pytest.mark.parametrize(
    ("is_terminal", "arguments", "answer", "is_asked", "is_deleted"),
    [
        (True, ["shop:c1"], "n\n", True, False),
        (True, ["shop:c1"], "y\n", True, True),
        (True, ["shop:c1", "--yes"], "", False, True),
        (True, ["shop:c2"], "", False, True),
        (False, ["shop:c1"], "y\n", True, False),
        (False, ["shop:c2"], "", False, True),
    ],
)
async def test_delete_names_the_backups_that_need_an_image_and_asks_first(
    pipeline, monkeypatch, is_terminal, arguments, answer, is_asked, is_deleted
):
    snapshots = (VolumeSnapshot(id="0123456789", images={"shop:c1": "digest-shop:c1"}),)
    repository = BackupRepository(id="b1", namespace="default", volume="data", target="s3", snapshots=snapshots)
    await pipeline.cluster.put(keys.backup_repository("default", "b1"), repository)
    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: is_terminal)
    command = ["--coordinator", pipeline.address, "image", "delete", *arguments]
    result = await asyncio.to_thread(CliRunner().invoke, cli, command, input=answer)
    assert ("backup 01234567 of volume data in s3" in result.stderr) == is_asked
    assert (result.exit_code == 0, len(list_tags(pipeline)) == 3) == (is_deleted, is_deleted)
