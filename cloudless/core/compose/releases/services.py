"""List the services of a project, compare them, and convert them between their stopped and started forms.

`core.compose.plan.manifests` makes the same conversion for manifests.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from cloudless.core.compose.names import SERVICE_ANNOTATION, STOPPED_ANNOTATION
from cloudless.core.compose_labels import EDITS_ANNOTATION, ERROR_PAGES_ANNOTATION, PENDING_START_ANNOTATION
from cloudless.core.manifest import diff_fields
from cloudless.core.model import SpreadTopology, StartCondition, WorkloadMode, WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_release, is_compose_service

Services = Mapping[str, WorkloadRecord]
"""The services of a project, keyed by workload name."""

REPLICAS_MAX = 10_000
_PER_NODE = "PER_NODE"


def list_services(view: View, namespace: str) -> dict[str, WorkloadRecord]:
    """Return the deployed services in name order. Services that are being deleted are excluded."""
    records = (view.workloads[ref].record for ref in sorted(ref for ref in view.workloads if ref[0] == namespace))
    return {record.name: record for record in records if is_compose_service(record) and not record.deleted_at_ms}


def map_released(view: View, namespace: str, number: int) -> dict[str, WorkloadRecord]:
    """Return the services of a release. The result is empty if the release is not stored."""
    release = find_release(view, namespace, number)
    return {record.name: record for record in release.services} if release is not None else {}


def list_awaited_jobs(services: Iterable[WorkloadRecord]) -> set[str]:
    """Return the names of the workloads that must complete before another service starts."""
    dependencies = (dependency for record in services for dependency in record.spec.after)
    return {dependency.workload for dependency in dependencies if dependency.condition is StartCondition.COMPLETED}


def get_service_name(record: WorkloadRecord) -> str:
    return record.annotations.get(SERVICE_ANNOTATION, record.name)


def is_stopped(record: WorkloadRecord) -> bool:
    return STOPPED_ANNOTATION in record.annotations and not record.spec.replicas


def stays_stopped(record: WorkloadRecord) -> bool:
    return is_stopped(record) and PENDING_START_ANNOTATION not in record.annotations


def as_stopped(record: WorkloadRecord) -> WorkloadRecord:
    size = _PER_NODE if record.spec.mode is WorkloadMode.PER_NODE else str(record.spec.replicas)
    spec = replace(record.spec, mode=WorkloadMode.REPLICATED, replicas=0)
    return replace(record, spec=spec, annotations={**record.annotations, STOPPED_ANNOTATION: size})


def as_started(record: WorkloadRecord) -> WorkloadRecord:
    """Return the service as it is after a start. Users can edit the annotation, so an invalid size is ignored."""
    size, spec = record.annotations.get(STOPPED_ANNOTATION, "") if is_stopped(record) else "", record.spec
    if size == _PER_NODE and not any(volume.persistent for volume in spec.volumes):
        placement = replace(spec.placement, spread_topology=SpreadTopology.NONE)
        spec = replace(spec, mode=WorkloadMode.PER_NODE, replicas=1, placement=placement)
    elif size.isdecimal() and len(size) <= len(str(REPLICAS_MAX)) and int(size) <= REPLICAS_MAX:
        spec = replace(spec, replicas=int(size))
    transient = (STOPPED_ANNOTATION, PENDING_START_ANNOTATION)
    annotations = {key: value for key, value in record.annotations.items() if key not in transient}
    return replace(record, spec=spec, annotations=annotations)


def with_pending_start(record: WorkloadRecord, dependencies: Iterable[str]) -> WorkloadRecord:
    """Mark a stopped service so that the leader starts it when the given dependencies are ready."""
    return replace(record, annotations={**record.annotations, PENDING_START_ANNOTATION: ",".join(dependencies)})


def diff_services(before: WorkloadRecord, after: WorkloadRecord) -> tuple[str, ...]:
    """Return the names of the fields that differ. Stopping or starting a service is not a difference."""
    before, after = as_started(before), as_started(after)
    annotations = {key for key, _ in before.annotations.items() ^ after.annotations.items()} - {EDITS_ANNOTATION}
    fields = tuple(diff_fields(before.spec, after.spec))
    if ERROR_PAGES_ANNOTATION in annotations:  # The user has set `errorPage` of a route, not an annotation.
        annotations.remove(ERROR_PAGES_ANNOTATION)
        fields = tuple(dict.fromkeys((*fields, "ingress")))
    metadata = {"labels": before.labels != after.labels, "annotations": bool(annotations)}
    return (*fields, *(name for name, differs in metadata.items() if differs))
