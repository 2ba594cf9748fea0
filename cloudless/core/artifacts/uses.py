"""Which version of an image or a folder a workload gets, and who needs which.

An apply pins the newest. The digest is part of the template, so new content rolls out, and is rolled back, like any
other change.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from cloudless.core.artifacts.names import normalise_image, shorten
from cloudless.core.artifacts.pins import list_pins
from cloudless.core.artifacts.records import Stored, find_artifact, require_readable
from cloudless.core.model import ArtifactKind, ExecutorKind, ImagePullPolicy, TaskSpec, WorkloadRecord, WorkloadSpec
from cloudless.core.orchestration.revisions import find_revision, is_settled
from cloudless.core.plan import Change, Precondition
from cloudless.core.state.view import View
from cloudless.errors import Conflict, InvalidSpec, Problem


class Use(NamedTuple):
    """`workload` has the version in its template or in a task; or, if not `live`, only a person may put it back."""

    digest: str
    workload: str
    live: bool


Uses = dict[tuple[str, ArtifactKind, str], list[Use]]
"""By namespace, kind and name."""


def describe_pins(spec: WorkloadSpec) -> tuple[str, ...]:
    """Return which content its tasks get, in words: no manifest says it."""
    return tuple(dict.fromkeys(f"{pin.kind.value} {pin.name}: {shorten(pin.digest)}" for pin in list_pins(spec)))


def pin_newest(view: View, namespace: str, spec: WorkloadSpec) -> WorkloadSpec:
    """Return the specification with the newest digests. Raises InvalidSpec for a folder that was not pushed."""

    def find_digest(kind: ArtifactKind, name: str) -> str:
        require_readable(view, namespace, kind, name)
        stored = find_artifact(view, namespace, kind, name)
        return stored.newest.digest if stored is not None else ""

    volumes = tuple(
        replace(one, folder_digest=find_digest(ArtifactKind.FOLDER, one.folder)) if one.folder else one
        for one in spec.volumes
    )
    problems = [
        Problem(
            f"spec.volumes[{number}].folder",
            f"there is no folder {one.folder} in namespace {namespace}; "
            f"push it: `cloudless folder push {one.folder} DIRECTORY -n {namespace}`",
        )
        for number, one in enumerate(volumes)
        if one.folder and not one.folder_digest
    ]
    if problems:
        raise InvalidSpec(problems)
    # A pushed image cannot be deleted while it is used: without this there would be no way back to the registry.
    is_pulled = spec.image_pull_policy is ImagePullPolicy.ALWAYS
    has_image = spec.executor is ExecutorKind.DOCKER and spec.image and not is_pulled
    image_digest = find_digest(ArtifactKind.IMAGE, normalise_image(spec.image)) if has_image else ""
    if (image_digest, volumes) == (spec.image_digest, spec.volumes):
        return spec
    return replace(spec, image_digest=image_digest, volumes=volumes)


def require_pushed(view: View, record: WorkloadRecord) -> None:
    """Raise Conflict if a version that the workload names is gone: an earlier template was put back."""
    for pin in list_pins(record.spec):
        stored = find_artifact(view, record.namespace, pin.kind, pin.name)
        if stored is None or stored.find(pin.digest) is None:
            raise Conflict(
                f"that template needs {pin.kind.value} {pin.name} as it was in {shorten(pin.digest)}, which is deleted",
                hint="push it again, or apply a manifest instead",
            )


def pinning(view: View, change: Change, workloads: Iterable[tuple[WorkloadRecord | None, WorkloadRecord]]) -> Change:
    """Return the change so that no version that a workload begins to name is dropped meanwhile.

    `workloads` are (before, after). Who drops a version relies on its record, so that is written as well.
    """
    found = (
        find_artifact(view, after.namespace, pin.kind, pin.name)
        for before, after in workloads
        for pin in list_pins(after.spec)
        if before is None or pin not in list_pins(before.spec)
    )
    revisions = {stored.key: stored.mod_revision for stored in found if stored is not None}
    if not revisions:
        return change
    kept = (Precondition(key, revision) for key, revision in revisions.items())
    return replace(change, touches=(*change.touches, *revisions), preconditions=(*change.preconditions, *kept))


def map_uses(view: View) -> Uses:
    """Return all that workloads, their histories and their tasks name."""
    found: Uses = {}
    for namespace, workload, spec, live in _list_specs(view):
        for pin in list_pins(spec):
            found.setdefault((namespace, pin.kind, pin.name), []).append(Use(pin.digest, workload, live))
    return found


def find_uses(uses: Uses, stored: Stored) -> list[Use]:
    return uses.get((stored.record.namespace, stored.record.kind, stored.record.name), [])


def list_users(uses: Uses, stored: Stored) -> list[str]:
    """Return the workloads that could not go on without it."""
    return sorted({use.workload for use in find_uses(uses, stored) if use.live})


def may_fetch(view: View, node_id: str, namespace: str, digest: str) -> bool:
    """Return whether a node's agent may have a version: one of its tasks names it."""
    tasks = (view.tasks[task_id] for task_id in view.tasks_on(node_id))
    specs = (task.desired.spec for task in tasks if task.desired.namespace == namespace and not task.ended)
    return any(pin.digest == digest for spec in specs for pin in list_pins(spec))


def _list_specs(view: View) -> Iterator[tuple[str, str, TaskSpec | WorkloadSpec, bool]]:
    for (namespace, name), workload in view.workloads.items():
        record = workload.record
        yield namespace, name, record.spec, True
        for generation in record.history:
            if (kept := find_revision(view, record, generation)) is not None:
                # Until a rollout is complete the leader may put it back.
                yield namespace, name, kept.spec, not is_settled(view, record)
    for task in view.tasks.values():
        if not task.ended:
            yield task.desired.namespace, task.desired.workload, task.desired.spec, True
