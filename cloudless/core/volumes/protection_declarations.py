"""Look up the protection that the manifests of workloads declare for a volume."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from cloudless.core.model import FailoverMode, Volume, VolumeProtection, WorkloadRecord, WorkloadSpec
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.claims import list_stored_volumes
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


def find_protection_warnings(view: View, before: WorkloadRecord, spec: WorkloadSpec) -> Iterator[str]:
    """Warn if a new spec removes protection or automatic failover, because only a command can do that."""
    previous = {mount.name: mount.protect for mount in before.spec.volumes}
    for mount in spec.volumes:
        if mount.protect == previous.get(mount.name):
            continue
        for record in (volume.record for volume in list_stored_volumes(view, before.namespace)):
            if record.protection is None or not refers_to(before.name, mount, record.name):
                continue
            name = qualified(record.namespace, record.name)
            if mount.protect is None:
                yield f"volume {name} keeps its standby until you run `cloudless volume unprotect {name}`"
            elif (record.protection.failover, mount.protect.failover) == (FailoverMode.AUTO, FailoverMode.MANUAL):
                yield (
                    f"volume {name} keeps its automatic failover until you run "
                    f"`cloudless volume protect {name} --failover manual`"
                )


def refers_to(workload: str, mount: Volume, volume_name: str) -> bool:
    """Return whether a workload's mount uses the named volume in any slot."""
    parsed = parse_name(volume_name)
    return volume_name == build_volume_name(workload, mount, (parsed.slot or 0) if parsed else 0)
