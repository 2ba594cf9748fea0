"""Select the digests for a workload's tags from the cluster state. The first source that has a tag is used:

1. the last pull of the Compose project, unless it was rolled back;
2. the workload's current template;
3. the same service in the newest release that has the tag, or the revisions of a workload outside a project;
4. the other services of the project;
5. the digest that the coordinator has just resolved and set in the manifest.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from enum import Enum, auto
from itertools import chain

from cloudless.core.artifacts.references import pin_newest
from cloudless.core.compose_labels import (
    ONE_OFF_ANNOTATION,
    PROJECT_LABEL,
    ROLLED_BACK_ANNOTATION,
    SERVICE_ANNOTATION,
    STOPPED_ANNOTATION,
)
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.model import ImagePullPolicy, RevisionRecord, WorkloadRecord, WorkloadSpec
from cloudless.core.model.release import PulledTag
from cloudless.core.orchestration.revisions import RESTARTED, UNFINISHED, find_revision
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project, find_release, is_compose_service
from cloudless.core.tasks.registry_digests import Digests, read_digests, with_digests

AnyWorkload = WorkloadManifest | WorkloadRecord


class ApplyOrigin(Enum):
    """The command that has sent a manifest, as far as the request shows it."""

    UP = auto()
    CONSOLE_EDIT = auto()
    OTHER = auto()


def is_in_project(workload: AnyWorkload) -> bool:
    return workload.labels.get(PROJECT_LABEL) == workload.namespace


def follows_tag(workload: AnyWorkload) -> bool:
    """Return whether every start pulls the tag. For a Compose service, ALWAYS means every deployment instead."""
    is_service = is_in_project(workload) and ONE_OFF_ANNOTATION not in workload.annotations
    return workload.spec.image_pull_policy is ImagePullPolicy.ALWAYS and not is_service


def list_unpinned_workloads(view: View) -> list[WorkloadRecord]:
    """Return the workloads that have a tag without a digest and can adopt one."""
    records = (workload.record for workload in view.workloads.values())
    unpinned = (record for record in records if record.spec.image and "" in read_digests(record.spec).values())
    permanent = (
        record for record in unpinned if not record.deleted_at_ms and ONE_OFF_ANNOTATION not in record.annotations
    )
    return [record for record in permanent if not follows_tag(record)]


def map_pulled_tags(view: View, workload: AnyWorkload) -> dict[str, PulledTag]:
    project = find_project(view, workload.namespace) if is_in_project(workload) else None
    return {tag.image: tag for tag in project.pulled_tags} if project is not None else {}


def select_digests(view: View, workload: AnyWorkload, *, uses_pulls: bool = True) -> dict[str, str]:
    """Return the digests that the cluster has for a workload's tags. A tag that must be resolved first is omitted."""
    images, selected = read_digests(workload.spec), dict[str, str]()
    for digests in _list_sources(view, workload, uses_pulls) if images else ():
        selected = {image: digest for image, digest in digests.items() if image in images} | selected
        if len(selected) == len(images):
            break
    return selected


def pin_tags(view: View, workload: AnyWorkload, *, uses_pulls: bool = True) -> WorkloadSpec:
    if follows_tag(workload):
        return with_digests(workload.spec, {})
    selected = select_digests(view, workload, uses_pulls=uses_pulls)
    return with_digests(workload.spec, read_digests(workload.spec) | selected)


def pin_manifest(view: View, manifest: WorkloadManifest, origin: ApplyOrigin) -> WorkloadSpec:
    """Pin an applied manifest. `compose stop` and `start` also apply manifests, and a stop deploys nothing."""
    if service := view.workloads.get((manifest.namespace, manifest.annotations.get(ROLLED_BACK_ANNOTATION, ""))):
        return _pin_one_off(view, manifest, service.record)
    existing = view.workloads.get((manifest.namespace, manifest.name))
    if origin is not ApplyOrigin.OTHER or existing is None:
        return pin_tags(view, manifest, uses_pulls=origin is not ApplyOrigin.CONSOLE_EDIT)
    is_stop, is_start = (STOPPED_ANNOTATION in item.annotations for item in (manifest, existing.record))
    if (is_stop or is_start) and _has_undone_push(view, existing.record, manifest.spec):
        manifest = replace(manifest, spec=_keep_pushed_images(existing.record.spec, manifest.spec))
    return pin_tags(view, manifest, uses_pulls=not (is_stop or (is_start and _has_undone_pull(view, existing.record))))


def renew_images(view: View, record: WorkloadRecord, *, with_pushed: bool) -> WorkloadSpec:
    """Return the spec for the restart of a Compose service, with the images that were pulled or pushed since."""
    if with_pushed and not record.rollback_of:
        pushed = pin_pushed_images(view, record)
        record = record if _has_undone_push(view, record, pushed) else replace(record, spec=pushed)
    return pin_tags(view, record, uses_pulls=not _has_undone_pull(view, record))


def pin_pushed_images(view: View, workload: AnyWorkload) -> WorkloadSpec:
    """Select the newest pushed images, and leave the folders unchanged."""
    spec = pin_newest(view, workload.namespace, replace(workload.spec, volumes=()))
    return replace(spec, volumes=workload.spec.volumes)


def _pin_one_off(view: View, manifest: WorkloadManifest, service: WorkloadRecord) -> WorkloadSpec:
    """Use the image of a rolled-back service, unless another version was pushed or pulled after the failed one."""
    if _has_undone_push(view, service, manifest.spec):
        manifest = replace(manifest, spec=_keep_pushed_images(service.spec, manifest.spec))
    spec = pin_tags(view, manifest)
    if _has_undone_pull(view, service):
        return with_digests(spec, read_digests(spec) | read_digests(service.spec))
    return spec


def _has_undone_push(view: View, record: WorkloadRecord, spec: WorkloadSpec) -> bool:
    undone = {revision.spec.image_digest for revision in _list_undone(view, record)} - {"", record.spec.image_digest}
    return spec.image_digest in undone


def _keep_pushed_images(existing: WorkloadSpec, spec: WorkloadSpec) -> WorkloadSpec:
    digests = {step.image: step.image_digest for step in existing.pre_deploy} | {existing.image: existing.image_digest}
    steps = tuple(replace(step, image_digest=digests.get(step.image, step.image_digest)) for step in spec.pre_deploy)
    return replace(spec, image_digest=digests.get(spec.image, spec.image_digest), pre_deploy=steps)


def _has_undone_pull(view: View, record: WorkloadRecord) -> bool:
    current = read_digests(record.spec)
    return any(
        read_digests(revision.spec).get(image) == tag.digest and revision.replaced_at_ms >= tag.pulled_at_ms
        for image, tag in map_pulled_tags(view, record).items()
        if current.get(image, tag.digest) != tag.digest and not tag.rollback_number
        for revision in _list_undone(view, record)
    )


def _list_undone(view: View, record: WorkloadRecord) -> list[RevisionRecord]:
    return [
        revision for revision in _list_revisions(view, record) if revision.reason not in ("", RESTARTED, UNFINISHED)
    ]


def _list_revisions(view: View, record: WorkloadRecord) -> Iterator[RevisionRecord]:
    return filter(None, (find_revision(view, record, number) for number in reversed(record.history)))


def _list_sources(view: View, workload: AnyWorkload, uses_pulls: bool) -> Iterator[Digests]:
    pulled = {image: tag.digest for image, tag in map_pulled_tags(view, workload).items() if not tag.rollback_number}
    existing = view.workloads.get((workload.namespace, workload.name))
    current = read_digests(existing.record.spec) if existing is not None else {}
    yield from (pulled, current) if uses_pulls else (current, pulled)
    if is_in_project(workload):
        yield from _list_project_sources(view, workload)
    elif existing is not None:
        yield from (read_digests(revision.spec) for revision in _list_revisions(view, existing.record))


def _list_project_sources(view: View, workload: AnyWorkload) -> Iterator[Digests]:
    """A service that has run a tag never gets the digest of another service, which could downgrade a database."""
    project, own = find_project(view, workload.namespace), dict[str, str]()
    releases = (find_release(view, workload.namespace, entry.number) for entry in (project.releases if project else ()))
    released = [record for release in releases if release is not None for record in release.services]
    records = (stored.record for ref, stored in view.workloads.items() if ref[0] == workload.namespace)
    services = sorted(filter(is_compose_service, records), key=lambda record: (-record.updated_at_ms, record.name))
    for record in (*released, *services):
        if _get_service(record) == _get_service(workload):
            own |= read_digests(record.spec)
    yield {image: digest for image, digest in own.items() if digest}
    unpinned = (read_digests(record.spec) for record in services)
    for digests in chain(map(_read_pinned, services), unpinned, map(_read_pinned, reversed(released))):
        yield {image: digest for image, digest in digests.items() if image not in own}


def _get_service(workload: AnyWorkload) -> str:
    return workload.annotations.get(SERVICE_ANNOTATION, workload.name)


def _read_pinned(record: WorkloadRecord) -> Digests:
    return {image: digest for image, digest in read_digests(record.spec).items() if digest}
