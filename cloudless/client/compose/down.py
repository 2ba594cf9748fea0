"""Implement `compose down`, which removes a project's workloads and, with `-v`, its volumes and releases."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from cloudless.client.compose.conversion_inputs import collect_file_facts
from cloudless.client.compose.deployed_project import list_volume_copies, list_volumes
from cloudless.client.compose.hooks import Confirmation, Hooks
from cloudless.client.compose.identity.project_metadata import list_records, update_record
from cloudless.client.compose.identity.project_name_conflicts import (
    describe_unknown_origin,
    open_project,
)
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.compose.releases.history import delete_releases
from cloudless.client.compose.safeguards.risk_review import RiskReview
from cloudless.client.compose.service_lifecycle import delete_volume, remove_workloads
from cloudless.client.compose.service_tasks.stop_timeout import StopTimeout, send_stop_timeout
from cloudless.client.operations.network.maintenance import warn_about_maintenance
from cloudless.client.progress import report, warn
from cloudless.client.transport.read_cache import reuse_reads
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.plan.down import DownPlan, DownSelection, plan_down
from cloudless.core.compose.plan.metadata import record_removal
from cloudless.core.compose.plan.project_workloads import get_service_name, mounts_volume, strip_slot
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.resolve.consistency_checks import suggest_name
from cloudless.core.compose.safeguards.risk import RENAME_REMEDY, Risk, RiskKind
from cloudless.core.text.folder_names import describe_volume_name, is_folder_name
from cloudless.errors import CloudlessError, NoSpace
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import Workload


@dataclass(frozen=True, slots=True, kw_only=True)
class DownOptions(DownSelection):
    """The options of `compose down`. With `purge`, deleted volumes cannot be restored.

    `stop_timeout` overrides the grace period of the tasks.
    """

    timeout_s: float
    stop_timeout: StopTimeout | None = None
    purge: bool = False
    assume_yes: bool = False
    dry_run: bool = False


def remove_project(client: Client, choice: ProjectOptions, options: DownOptions, hooks: Hooks) -> list[tuple[str, str]]:
    """Remove the workloads and the selected volumes of a Compose project. Return the kind and name of each removed
    object.

    The confirmation is requested before any change is made.
    """
    project = choice.find_project()
    local = project or choice.find_outline()
    with reuse_reads():
        deployed, record = open_project(client, choice, project, list_volumes)
        namespace = deployed.namespace
        volumes = list_volumes(client, namespace)
        unknown_origin = describe_unknown_origin(client, choice, local, record)
    facts = collect_file_facts(choice, project) if project else DeploymentFacts()
    plan = plan_down(deployed, record, project, replace(facts, volumes=frozenset(volumes)), options)
    send_stop_timeout(client, plan.removals, options.stop_timeout, dry_run=True)
    if unknown_origin:
        is_asked = hooks.is_interactive() and not options.assume_yes
        if plan.deletions and not (options.dry_run or is_asked):
            review = RiskReview(client, hooks, namespace, choice.accepted_risks)
            problem = f"{unknown_origin}, but its volume {', '.join(plan.deletions)} would be deleted"
            review.confirm([Risk(RiskKind.OTHER_PROJECT, problem, RENAME_REMEDY)])
        else:  # In a terminal, the deletion prompt is the only question.
            warn(f"{unknown_origin}; {RENAME_REMEDY}")
    if not (deployed.services or deployed.one_offs or volumes or record.name):
        warn(_describe_missing_project(client, namespace))
    elif not plan.removals and not plan.deletions:
        report(f"project {namespace} has no services to remove")
    if options.dry_run:
        return _list_removed(plan)
    if plan.deletions and not options.assume_yes:
        hooks.confirm(client, _build_confirmation(record, [volumes[name] for name in plan.deletions], options))
    try:
        remove_services(client, namespace, project.name if project else choice.name, plan.removals, options)
    except KeyboardInterrupt:
        warn("some services may already have been removed; repeat the command to finish, or run `cloudless up`")
        raise
    for name in plan.deletions:
        report(f"volume {name} {delete_volume(client, volumes[name], purge=options.purge)}")
    remaining = {strip_slot(name) for name in volumes if name not in plan.deletions}
    _remove_volumes_from_record(client, namespace, set(map(strip_slot, plan.deletions)) - remaining)
    if options.volumes and not options.services and (count := delete_releases(client, namespace)):
        report(f"deleted the project's history of {count} release{'' if count == 1 else 's'}")
    _report_leftovers(namespace, _omit_unrelated_volumes(plan) if options.services else plan, options)
    if options.volumes:
        _report_copies(client, namespace, volumes.keys() - set(plan.deletions), plan.deletions)
    warn_about_maintenance(client, namespace)
    return _list_removed(plan)


def remove_services(
    client: Client, namespace: str, project_name: str, workloads: Sequence[Workload], options: DownOptions
) -> None:
    _record_volumes(client, namespace, project_name, workloads)
    remove_workloads(client, workloads, options.timeout_s, stop_timeout=options.stop_timeout)


def _describe_missing_project(client: Client, namespace: str) -> str:
    names = []
    with suppress(CloudlessError):  # A credential may be limited to one namespace.
        names = [record.name or other for other, record in list_records(client) if other != namespace]
    return f"nothing to remove, because project {namespace} is not deployed{suggest_name(namespace, names)}"


def _list_removed(plan: DownPlan[Workload]) -> list[tuple[str, str]]:
    return [
        *(("service", get_service_name(workload)) for workload in plan.removals),
        *(("volume", name) for name in plan.deletions),
    ]


def _build_confirmation(
    record: ProjectRecord, volumes: Sequence[PersistentVolume], options: DownOptions
) -> Confirmation:
    return Confirmation(
        namespace=volumes[0].namespace,
        problem=f"these volumes would be deleted with their data: {', '.join(volume.name for volume in volumes)}",
        details=[f"Project {record.name} was last deployed by {last.user} from {last}" for last in record.origins[:1]],
        volumes=volumes,
        deletes_volumes=True,
        purge=options.purge,
    )


def _record_volumes(client: Client, namespace: str, name: str, to_remove: Sequence[Workload]) -> None:
    if to_remove:
        with suppress(NoSpace):  # `down` must work when the cluster's store is full
            update_record(client, namespace, lambda record: record_removal(record, name, to_remove))


def _remove_volumes_from_record(client: Client, namespace: str, names: set[str]) -> None:
    """Remove volumes from the project record.

    A volume that is later imported under one of these names does not belong to the project.
    """
    if names:
        with suppress(NoSpace):
            update_record(client, namespace, lambda record: replace(record, volumes=record.volumes - names))


def _omit_unrelated_volumes(plan: DownPlan[Workload]) -> DownPlan[Workload]:
    """Keep only the volumes of the removed services in the lists of what remains."""

    def select(names: Sequence[str]) -> list[str]:
        return [name for name in names if any(mounts_volume(workload, name) for workload in plan.removals)]

    return replace(plan, kept_volumes=select(plan.kept_volumes), protected_volumes=select(plan.protected_volumes))


def _report_leftovers(namespace: str, plan: DownPlan[Workload], selection: DownSelection) -> None:
    if kept := ", ".join(plan.kept_volumes):
        plural, owner, target = ("s", "their", "them") if len(plan.kept_volumes) > 1 else ("", "its", "it")
        # A plain `down -v` could also delete the remaining services, or select another project.
        is_partial = selection.services or selection.keeps_named_volumes
        action = f"run `cloudless volume delete -n {namespace} NAME`" if is_partial else "repeat this command with -v"
        report(f"kept volume{plural} {kept} and {owner} data; to delete {target}, {action}")
    if folders := ", ".join(describe_volume_name(name) for name in plan.protected_volumes if is_folder_name(name)):
        report(f"kept the data in {folders}: as in Docker Compose, `down` never deletes the data of a mounted folder")
    if protected := ", ".join(name for name in plan.protected_volumes if not is_folder_name(name)):
        report(
            f"kept volume {protected}: `down -v` does not delete these volumes; to delete one, run `cloudless volume "
            f"delete -n {namespace} NAME`"
        )
    if skipped := ", ".join(plan.skipped_services):
        warn(f"service {skipped} was not removed; enable its profile or add --remove-orphans")


def _report_copies(client: Client, namespace: str, remaining_volumes: set[str], deletions: Sequence[str]) -> None:
    """Report the copies that a failover, restore or revert has left of volumes that are now deleted.

    If this command has not deleted the volume, its record may have been lost, and the copy may be its only data.
    """
    for copy in list_volume_copies(client, namespace):
        if copy.name in remaining_volumes:
            continue
        selection = f"{namespace}/{copy.name} --id {copy.id}"
        advice = f"to use it, run `cloudless volume adopt {selection}`"
        if copy.name in deletions:
            advice += f"; if you no longer need it, run `cloudless volume delete {selection}`"
        report(f"kept a copy of volume {describe_volume_name(copy.name)} on node {copy.node_id}; {advice}")
