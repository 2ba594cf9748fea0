"""Look up the protection that the manifests of workloads declare for a volume."""

from __future__ import annotations

from collections.abc import Collection

from cloudless.core.model import FailoverMode, Volume, VolumeProtection, WorkloadSpec
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.names import build_volume_name, parse_name
from cloudless.core.volumes.standby_state import combine_protections


def declares_protection(spec: WorkloadSpec) -> bool:
    return any(mount.protect is not None for mount in spec.volumes)


def list_declarations(view: View, namespace: str, names: Collection[str]) -> list[tuple[str, VolumeProtection]]:
    """Return the workloads that declare the protection of any of the volumes, each with the declared settings."""
    declarations = (
        (name, mount.protect)
        for (workload_namespace, name), workload in view.workloads.items()
        if workload_namespace == namespace and not workload.record.deleted_at_ms
        for mount in workload.record.spec.volumes
        if mount.protect is not None and any(refers_to(name, mount, volume) for volume in names)
    )
    return sorted(declarations, key=lambda declaration: declaration[0])


def apply_declarations(
    view: View, namespace: str, names: Collection[str], existing: VolumeProtection | None
) -> VolumeProtection | None:
    """Return the settings that the volumes must have. A manifest never removes protection or automatic failover."""
    declared = combine_protections(settings for _, settings in list_declarations(view, namespace, names))
    if declared is None or existing is None:
        return declared or existing
    return existing if (existing.failover, declared.failover) == (FailoverMode.AUTO, FailoverMode.MANUAL) else declared


def refers_to(workload: str, mount: Volume, volume_name: str) -> bool:
    """Return whether a workload's mount uses the named volume in any slot."""
    parsed = parse_name(volume_name)
    return volume_name == build_volume_name(workload, mount, (parsed.slot or 0) if parsed else 0)
