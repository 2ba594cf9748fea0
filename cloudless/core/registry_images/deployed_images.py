"""List the images that workloads use, and compare the pinned tags with the responses of their registries."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import StrEnum

from cloudless.core.artifacts.artifact_catalog import find_artifact
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import ArtifactKind, ExecutorKind, WorkloadRecord
from cloudless.core.registry_images.adoption import list_image_tasks
from cloudless.core.registry_images.selection import follows_tag, map_pulled_tags
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.image_name import normalize_image
from cloudless.core.tasks.registry_digests import ImageUser, read_digests

ROLLED_BACK_NOTE = "the new digest was deployed before and rolled back"


class ImageState(StrEnum):
    """In the order of display. Only the first three states belong to pinned tags."""

    OUTDATED = "outdated"
    UNKNOWN = "unknown"
    CURRENT = "current"
    UNPINNED = "unpinned"
    FIXED = "fixed"
    PUSHED = "pushed"
    LOCAL = "local"


@dataclass(frozen=True, slots=True, kw_only=True)
class TagCheck:
    """The digest that a registry has returned for a tag, or else an error."""

    digest: str = ""
    is_index: bool = False
    error: str = ""
    checked_at_ms: int = 0


@dataclass(frozen=True, slots=True)
class DeployedImage:
    """One version of an image in one namespace."""

    namespace: str
    image: str
    state: ImageState
    digest: str = ""
    notes: tuple[str, ...] = ()
    workloads: tuple[WorkloadRecord, ...] = ()
    check: TagCheck = TagCheck()

    @property
    def update_command(self) -> str:
        command = f"cloudless image update {shlex.quote(self.image)} -n {self.namespace}"
        return command if self.state is ImageState.OUTDATED else ""


def list_container_workloads(view: View, namespace: str) -> list[WorkloadRecord]:
    """Omit one-off and deleted workloads. An empty namespace selects all namespaces."""
    records = (view.workloads[ref].record for ref in sorted(view.workloads) if namespace in ("", ref[0]))
    containers = (record for record in records if record.spec.executor is ExecutorKind.DOCKER)
    return [
        record for record in containers if not record.deleted_at_ms and ONE_OFF_ANNOTATION not in record.annotations
    ]


def list_deployed_images(view: View, namespace: str) -> list[DeployedImage]:
    """Include the images of pre-deploy steps. A pinned tag is UNKNOWN until it is passed to `compare_image`."""
    workloads: dict[DeployedImage, dict[str, WorkloadRecord]] = {}
    for record in list_container_workloads(view, namespace):
        users: tuple[ImageUser, ...] = (record.spec, *record.spec.pre_deploy)
        for user in users:
            if user.image:
                workloads.setdefault(_classify(view, record, user), {})[record.name] = record
    return [replace(image, workloads=tuple(records.values())) for image, records in workloads.items()]


def compare_image(view: View, image: DeployedImage, check: TagCheck) -> DeployedImage:
    if not check.digest:
        return replace(image, check=check, notes=(check.error,))
    state = ImageState.CURRENT if check.digest == image.digest else ImageState.OUTDATED
    return replace(image, state=state, check=check, notes=tuple(_list_caveats(view, image, check)))


def was_rolled_back(view: View, record: WorkloadRecord, image: str, digest: str) -> bool:
    pulled = map_pulled_tags(view, record).get(image)
    return pulled is not None and pulled.digest == digest and bool(pulled.rollback_number)


def _classify(view: View, record: WorkloadRecord, user: ImageUser) -> DeployedImage:
    namespace, name = record.namespace, normalize_image(user.image)
    if user.image_digest:
        stored = find_artifact(view, namespace, ArtifactKind.IMAGE, name)
        has_newer = stored is not None and stored.newest.digest != user.image_digest
        notes = ("a newer version was pushed; deploy the Compose file or manifest again",) if has_newer else ()
        return DeployedImage(namespace, name, ImageState.PUSHED, user.image_digest, notes)
    if "@" in name:
        return DeployedImage(namespace, name, ImageState.FIXED, name.partition("@")[2])
    if name not in read_digests(record.spec):
        return DeployedImage(namespace, name, ImageState.LOCAL)
    if not user.registry_digest:
        return DeployedImage(namespace, name, ImageState.UNPINNED, notes=(_explain_unpinned(record),))
    return DeployedImage(namespace, name, ImageState.UNKNOWN, user.registry_digest)


def _explain_unpinned(record: WorkloadRecord) -> str:
    if follows_tag(record):
        return "every start pulls the tag, so a restart deploys the registry's version"
    return "no digest is recorded, so each node uses its own image with this name"


def _list_caveats(view: View, image: DeployedImage, check: TagCheck) -> Iterator[str]:
    if check.digest == image.digest:
        tasks = (task for record in image.workloads for task in list_image_tasks(view, record, image.image))
        if any(task.desired.spec.registry_digest not in ("", image.digest) for task in tasks):
            yield "some tasks still run an earlier digest"
    elif any(was_rolled_back(view, record, image.image, check.digest) for record in image.workloads):
        yield ROLLED_BACK_NOTE
    elif check.is_index:
        yield "this is a multi-platform image, so the change may affect only other platforms"
