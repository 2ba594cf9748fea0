"""Plan `compose down`, which removes a project's workloads and, with `-v`, its volumes.

Only volumes that the project has mounted are deleted. As in Docker Compose, `-v` does not delete data that was written
to a mounted folder, even though cloudless stores that data in a volume.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Generic

from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.jobs.ofelia_labels import list_job_names
from cloudless.core.compose.names import PART_LENGTH_MAX, to_hashed_name
from cloudless.core.compose.plan.conversion import convert
from cloudless.core.compose.plan.manifests import list_anonymous_volume_names, list_values
from cloudless.core.compose.plan.project_workloads import (
    AnyWorkload,
    ProjectWorkloads,
    W,
    list_mounted,
    mounts_volume,
    strip_slot,
)
from cloudless.core.compose.project import Project
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.volume_claims import assign_claims
from cloudless.core.volumes.names import IMAGE_VOLUME, is_claim


@dataclass(frozen=True, slots=True, kw_only=True)
class DownSelection:
    """What `compose down` removes. An empty `services` selects all services.

    With `keeps_named_volumes`, `volumes` deletes only anonymous volumes, as in `compose rm`.
    """

    services: Sequence[str] = ()
    orphans: bool = False
    volumes: bool = False
    keeps_named_volumes: bool = False


@dataclass(frozen=True, kw_only=True)
class DownPlan(Generic[W]):
    """The steps of `compose down`, and what remains afterwards.

    `removals`: the workloads to remove.
    `deletions`: the volumes to delete.
    `kept_volumes`: the unused volumes that a later `down -v` would delete.
    `protected_volumes`: the unused volumes that `down -v` never deletes.
    `skipped_services`: the services that remain only because they are disabled or missing in the Compose files.
    """

    removals: Sequence[W]
    deletions: Sequence[str]
    kept_volumes: Sequence[str]
    protected_volumes: Sequence[str]
    skipped_services: Sequence[str]


def plan_down(
    deployed: ProjectWorkloads[W],
    record: ProjectRecord,
    project: Project | None,
    facts: DeploymentFacts,
    selection: DownSelection,
) -> DownPlan[W]:
    """Plan the removal of a project. `facts.volumes` must name the volumes in the namespace. Raises NotFound.

    `project` is None if the Compose files are not available.
    """
    removals = _choose_workloads(deployed, project, selection)
    remaining = [workload for workload in deployed.workloads if workload not in removals]
    free = [name for name in sorted(facts.volumes) if not any(mounts_volume(user, name) for user in remaining)]
    deletable = _find_deletable(project, replace(facts, claims=record.claims), record, removals)
    selected = deletable & list_data_volumes(removals) if selection.services else deletable
    if selection.keeps_named_volumes:
        selected = selected & _list_anonymous_volumes(removals)
    deletions = [name for name in free if selection.volumes and strip_slot(name) in selected]
    skipped = [service for service, workload in deployed.services.items() if workload in remaining]
    return DownPlan(
        removals=removals,
        deletions=deletions,
        kept_volumes=[name for name in free if name not in deletions and strip_slot(name) in deletable],
        protected_volumes=[name for name in free if strip_slot(name) not in deletable],
        skipped_services=() if selection.services else skipped,
    )


def list_data_volumes(workloads: Sequence[AnyWorkload]) -> set[str]:
    return {name for workload in workloads for name in list_mounted(workload)} - list_folder_volumes(workloads)


def list_folder_volumes(workloads: Sequence[AnyWorkload]) -> set[str]:
    all_mounts = (mount for workload in workloads for mount in workload.record.spec.volumes)
    return {mount.claim for mount in all_mounts if mount.folder and mount.claim}


def _list_anonymous_volumes(workloads: Sequence[AnyWorkload]) -> set[str]:
    names = {f"{workload.record.name}.{IMAGE_VOLUME}" for workload in workloads}
    return names | {
        f"{workload.record.name}.{mount.name}"
        for workload in workloads
        for mount in workload.record.spec.volumes
        if mount.name == to_hashed_name(mount.mount_path, PART_LENGTH_MAX)
    }


def _choose_workloads(deployed: ProjectWorkloads[W], project: Project | None, selection: DownSelection) -> list[W]:
    if selection.services:
        return _add_exec_jobs(deployed, list(deployed.select(selection.services).values()))
    if project is None or selection.orphans:
        return [*deployed.services.values(), *deployed.one_offs]
    declared = project.document.get("services", {})
    jobs = {job for name, service in declared.items() for job in list_job_names(name, service.get("labels") or ())}
    chosen = [
        workload
        for name, workload in deployed.services.items()
        if name in declared or (name in jobs and workload.record.spec.schedule and workload.record.spec.schedule.cron)
    ]
    return [*_add_exec_jobs(deployed, chosen), *deployed.one_offs]


def _add_exec_jobs(deployed: ProjectWorkloads[W], chosen: list[W]) -> list[W]:
    """Add the jobs that run inside the containers of the chosen services. They could never run again."""
    names = {workload.record.name for workload in chosen}
    others = (workload for workload in deployed.services.values() if workload.record.name not in names)
    owners = ((workload, workload.record.spec.container.sidecar_of) for workload in others)
    return [*chosen, *(workload for workload, owner in owners if owner.exec and owner.workload in names)]


def _find_deletable(
    project: Project | None,
    facts: DeploymentFacts,
    record: ProjectRecord,
    removals: Sequence[AnyWorkload],
) -> set[str]:
    """Return the names of the volumes that `compose down -v` deletes. The names do not include slot numbers.

    Only volumes that the project has mounted qualify, so imported volumes are safe. If the Compose files are available,
    they must still declare the volume.
    """
    mounted = list_data_volumes(removals) | record.volumes
    if project is None:
        return mounted
    conversion = convert(project, facts)
    manifests = conversion.manifests.values()
    named = set(assign_claims(project, facts.volumes, facts.claims).values())
    workloads = {manifest["metadata"]["name"] for manifest in manifests} | {
        workload.record.name for workload in removals
    }
    anonymous = {name for name in mounted if not is_claim(name) and name.rpartition(".")[0] in workloads}
    # An anonymous volume is a claim if another service borrows it with `volumes_from`.
    paths = {*list_values(manifests, "volumes", "mountPath")}
    paths.update(mount.mount_path for workload in removals for mount in workload.record.spec.volumes)
    borrowed = {to_hashed_name(f"{workload}{path}") for workload in workloads for path in paths}
    # Only Compose generates the names of anonymous volumes, so they need no record.
    return (mounted & (named | borrowed)).union(anonymous, *map(list_anonymous_volume_names, manifests))
