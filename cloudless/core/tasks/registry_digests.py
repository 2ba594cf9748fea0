"""Read and set the registry digests of a spec, and build the image references that nodes use."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace

from cloudless.core.model import ExecutorKind, ImagePullPolicy, TaskSpec, WorkloadSpec
from cloudless.core.model.run import PreDeployStep
from cloudless.core.tasks.image_name import normalize_image

DIGEST = re.compile(r"sha(256|384|512):[0-9a-f]{64,128}")

Digests = Mapping[str, str]
"""Maps normalized image names to digests. An empty digest means that each node uses its own image with that name."""
ImageUser = WorkloadSpec | TaskSpec | PreDeployStep


def build_reference(user: ImageUser) -> str:
    """Return `NAME:TAG@DIGEST` for a pinned image, and the unchanged name for any other image."""
    return f"{user.image}@{user.registry_digest}" if user.registry_digest else user.image


def get_pull_policy(spec: WorkloadSpec | TaskSpec) -> ImagePullPolicy:
    """Return the policy that nodes apply. The content of a digest never changes, so one pull is enough."""
    return ImagePullPolicy.IF_NOT_PRESENT if spec.registry_digest else spec.image_pull_policy


def inline_digest(spec: TaskSpec) -> TaskSpec:
    """Move the digest into the image name."""
    return replace(spec, image=build_reference(spec), image_pull_policy=get_pull_policy(spec), registry_digest="")


def read_digests(spec: WorkloadSpec) -> dict[str, str]:
    """Return the tags that a spec takes from a registry, with their digests."""
    users: tuple[ImageUser, ...] = (*spec.pre_deploy, spec)
    return {normalize_image(user.image): user.registry_digest for user in users if _is_tag(spec, user)}


def with_digests(spec: WorkloadSpec, digests: Digests) -> WorkloadSpec:
    """Return a copy of a spec that is pinned to exactly these digests."""

    def find_digest(user: ImageUser) -> str:
        return digests.get(normalize_image(user.image), "") if _is_tag(spec, user) else ""

    steps = tuple(replace(step, registry_digest=find_digest(step)) for step in spec.pre_deploy)
    if (find_digest(spec), steps) == (spec.registry_digest, spec.pre_deploy):
        return spec
    return replace(spec, registry_digest=find_digest(spec), pre_deploy=steps)


def _is_tag(spec: WorkloadSpec, user: ImageUser) -> bool:
    if spec.executor is not ExecutorKind.DOCKER or spec.image_pull_policy is ImagePullPolicy.NEVER:
        return False
    return bool(user.image) and not (user.image_digest or "@" in user.image or user.image.startswith("sha256:"))
