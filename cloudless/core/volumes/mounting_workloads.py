"""Find the workloads that mount a volume, including those that run no task at the moment."""

from __future__ import annotations

from cloudless.core.model import WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.names import IMAGE_VOLUME, parse_name


def list_mounting_workloads(view: View, namespace: str, name: str) -> list[WorkloadRecord]:
    records = (view.workloads[ref].record for ref in sorted(view.workloads) if ref[0] == namespace)
    return [record for record in records if not record.deleted_at_ms and _mounts(record, name)]


def _mounts(record: WorkloadRecord, name: str) -> bool:
    parsed = parse_name(name)
    if parsed is None:
        return any(mount.claim == name for mount in record.spec.volumes)
    own_names = [mount.name for mount in record.spec.volumes if mount.persistent and not mount.claim]
    return parsed.workload == record.name and parsed.volume in (IMAGE_VOLUME, *own_names)
