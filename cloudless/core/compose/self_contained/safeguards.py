"""Find the reasons to reject or to confirm the deployment of a Compose file without a checkout."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from cloudless.core.compose.bind_mounts import read_annotation
from cloudless.core.compose.convert.local_paths import is_system_path
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.project_workloads import require_no_foreign_workload, strip_slot
from cloudless.core.compose.plan.volume_changes import VolumeInputs, find_stranded_data
from cloudless.core.compose.plan.write_conflicts import require_no_orphan_writer, require_no_shadowed_volume
from cloudless.core.compose.project import Origin
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.self_contained.inputs_and_outputs import SourceViolation
from cloudless.core.model import Volume, WorkloadRecord
from cloudless.errors import Conflict


def find_blockers(
    desired: DesiredProject, observed: ObservedProject, record: ProjectRecord
) -> Iterator[SourceViolation]:
    """Find the conflicts with the deployed project that no confirmation overrides."""
    services = desired.conversion.manifests
    if not services:
        yield SourceViolation("the Compose file has no active services", hint="add a service, or set COMPOSE_PROFILES")
    mounted = (read_annotation(workload.record.annotations) for workload in observed.services.values())
    if checkout := next(filter(None, (record.bind_mounts, *record.removed_bind_mounts.values(), *mounted)), None):
        yield SourceViolation(f"the project has bind mounts from {checkout}", hint="deploy it from that checkout")
    checks: tuple[tuple[Callable[[], None], str], ...] = (
        (lambda: require_no_foreign_workload(observed, services), "rename the service, or delete the workload"),
        # An orphan that the same transaction deletes would still be running when the new service starts.
        (lambda: require_no_orphan_writer(desired, observed), "delete the old service first, which keeps its data"),
        (lambda: require_no_shadowed_volume(desired, observed), "keep the mount, or delete the service first"),
    )
    for check, hint in checks:
        try:
            check()
        except Conflict as error:
            yield SourceViolation(error.message, hint=hint)


def find_checkout(record: ProjectRecord) -> Origin | None:
    """Return the origin of the last deployment if that deployment came from a checkout."""
    return next((origin for origin in record.origins[:1] if origin.directory), None)


def describe_detached_data(inputs: VolumeInputs, applied: Iterable[WorkloadRecord]) -> Iterator[str]:
    """Describe the data that the services would no longer see.

    A pasted file may be unrelated to the deployed project. Unlike in `compose up`, explicit changes to mounts are
    therefore included.
    """
    stranded = find_stranded_data(inputs)
    yield from map(str, stranded)
    reported = {name for data in stranded for _, name in data.volumes}
    existing = {strip_slot(name) for name in inputs.volumes if name not in reported}
    deployed = {workload.record.name: workload.record for workload in inputs.observed.services.values()}
    for after in (record for record in applied if record.name in deployed):
        kept = {(mount.mount_path, _locate(after, mount)) for mount in after.spec.volumes}
        for mount in deployed[after.name].spec.volumes:
            source = _locate(after, mount)
            is_on_host = mount.volume_name or (mount.host_path and not is_system_path(mount.host_path))
            if (source in existing or is_on_host) and (mount.mount_path, source) not in kept:
                yield (
                    f"service {after.name} would no longer mount {source if mount.host_path else f'volume {source}'} "
                    f"at {mount.mount_path}; the data is not deleted"
                )


def _locate(record: WorkloadRecord, mount: Volume) -> str:
    own = f"{record.name}.{mount.name}" if mount.persistent else ""
    return mount.host_path or mount.volume_name or mount.claim or own
