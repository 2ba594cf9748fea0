"""Select the digests for a workload's tags from the cluster state. The first source that has a tag is used:

1. the last pull of the Compose project, unless it was rolled back;
2. the workload's current template;
3. the other services and the releases of the project, or the revisions of a workload outside a project;
4. the digest that the coordinator has just resolved and set in the manifest.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core.artifacts.references import pin_newest
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PROJECT_LABEL, STOPPED_ANNOTATION
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.model import ImagePullPolicy, WorkloadRecord, WorkloadSpec
from cloudless.core.model.release import PulledTag
from cloudless.core.orchestration.revisions import find_revision
from cloudless.core.state.cluster_view import View, feature_level_of
from cloudless.core.state.releases import find_project, find_release, is_compose_service
from cloudless.core.tasks.registry_digests import LEVEL, Digests, read_digests, with_digests
from cloudless.core.versions import has_reached

AnyWorkload = WorkloadManifest | WorkloadRecord


def pins_images(view: View) -> bool:
    return has_reached(feature_level_of(view), LEVEL)


def is_in_project(workload: AnyWorkload) -> bool:
    return workload.labels.get(PROJECT_LABEL) == workload.namespace


def follows_tag(workload: AnyWorkload) -> bool:
    """Return whether every start pulls the tag. For a Compose service, ALWAYS means every deployment instead."""
    is_service = is_in_project(workload) and ONE_OFF_ANNOTATION not in workload.annotations
    return workload.spec.image_pull_policy is ImagePullPolicy.ALWAYS and not is_service


def list_unpinned_workloads(view: View) -> list[WorkloadRecord]:
    """Return the workloads that have a tag without a digest and can adopt one."""
    records = (workload.record for workload in view.workloads.values()) if pins_images(view) else ()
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
    if not pins_images(view) or follows_tag(workload):
        return with_digests(workload.spec, {})
    selected = select_digests(view, workload, uses_pulls=uses_pulls)
    return with_digests(workload.spec, read_digests(workload.spec) | selected)


def pin_manifest(view: View, manifest: WorkloadManifest, *, is_up: bool) -> WorkloadSpec:
    """Pin an applied manifest. `compose stop` and `start` also apply manifests, and a stop deploys nothing."""
    existing = view.workloads.get((manifest.namespace, manifest.name))
    if is_up or existing is None:
        return pin_tags(view, manifest)
    is_stop, is_start = (STOPPED_ANNOTATION in item.annotations for item in (manifest, existing.record))
    return pin_tags(view, manifest, uses_pulls=not (is_stop or (is_start and _has_undone_pull(view, existing.record))))


def renew_images(view: View, record: WorkloadRecord, *, with_pushed: bool) -> WorkloadSpec:
    """Return the spec for the restart of a Compose service, with the images that were pulled or pushed since."""
    if with_pushed and pins_images(view) and not record.rollback_of:
        record = replace(record, spec=pin_pushed_images(view, record))
    return pin_tags(view, record, uses_pulls=not _has_undone_pull(view, record))


def pin_pushed_images(view: View, workload: AnyWorkload) -> WorkloadSpec:
    """Select the newest pushed images, and leave the folders unchanged."""
    spec = pin_newest(view, workload.namespace, replace(workload.spec, volumes=()))
    return replace(spec, volumes=workload.spec.volumes)


def _has_undone_pull(view: View, record: WorkloadRecord) -> bool:
    undone = find_revision(view, record, record.rollback_of)
    return undone is not None and read_digests(undone.spec) == select_digests(view, record)


def _list_sources(view: View, workload: AnyWorkload, uses_pulls: bool) -> Iterator[Digests]:
    if uses_pulls:
        yield {image: tag.digest for image, tag in map_pulled_tags(view, workload).items() if not tag.rollback_number}
    existing = view.workloads.get((workload.namespace, workload.name))
    if existing is not None:
        yield read_digests(existing.record.spec)
    if is_in_project(workload):
        yield from _list_project_sources(view, workload.namespace)
    elif existing is not None:
        revisions = (find_revision(view, existing.record, number) for number in reversed(existing.record.history))
        yield from (read_digests(revision.spec) for revision in revisions if revision is not None)


def _list_project_sources(view: View, namespace: str) -> Iterator[Digests]:
    records = (workload.record for ref, workload in view.workloads.items() if ref[0] == namespace)
    services = sorted(filter(is_compose_service, records), key=lambda record: (-record.updated_at_ms, record.name))
    yield from map(_read_pinned, services)
    yield from (read_digests(record.spec) for record in services)
    project = find_project(view, namespace)
    for summary in reversed(project.releases) if project is not None else ():
        if (release := find_release(view, namespace, summary.number)) is not None:
            yield from map(_read_pinned, release.services)


def _read_pinned(record: WorkloadRecord) -> Digests:
    return {image: digest for image, digest in read_digests(record.spec).items() if digest}
