"""Decide whether a host can be retired without losing data or service, and describe the steps. Nothing is changed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cloudless.cli.machines.cluster_hosts import ClusterHost, list_hosts
from cloudless.cli.machines.host_maintenance.plan import HostPlan, format_names
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.host_maintenance.evacuation import name_workloads
from cloudless.client.operations.host_maintenance.node_contents import NodeContents
from cloudless.client.operations.host_maintenance.retirement import rank_destinations
from cloudless.client.operations.monitoring.what_if import predict_drain
from cloudless.client.operations.network.routes import list_routes
from cloudless.client.operations.volumes.backup_locations import has_backup_elsewhere
from cloudless.client.operations.workloads.queries import list_workloads
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.loss_report import STRANDED
from cloudless.core.monitoring.what_if.drain import STAYS
from cloudless.core.orchestration.condition_evictions import has_docker_data, has_unmanaged_data
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


def is_agent_online(host: ClusterHost) -> bool:
    return host.node is not None and host.node.phase not in ("OFFLINE", "ENROLLING")


def is_running(host: ClusterHost) -> bool:
    member = host.member  # A learner has no lease, so it is never reported as dead.
    return is_agent_online(host) or (member is not None and member.health != ("silent" if member.learner else "dead"))


def plan_departure(
    client: Client, host: ClusterHost, contents: NodeContents, *, has_ssh: bool, abandon_data: bool
) -> HostPlan:
    """Describe the changes in the cluster. Raises Conflict if the host cannot be retired."""
    plan = HostPlan(host.name, warnings=_check_voters(client, host))
    destinations = rank_destinations(client, host.name)
    if is_agent_online(host):
        if not destinations and (contents.tasks or contents.volumes or contents.artifacts or contents.repositories):
            raise _refuse(
                host, ["no other node is schedulable"], "add a host with `cloudless node add --prepare` first"
            )
        if obstacles := list(_list_obstacles(client, host, contents)):
            raise _refuse(host, obstacles, "add a node, or change these workloads")
        plan.steps.extend(_describe_moves(contents))
        moves = (volume for volume in predict_drain(client, host.name).volumes if volume.outcome != STAYS)
        plan.warnings.extend(volume.reason for volume in moves if volume.reason)
        warning = "this host stops serving routes, so first remove its address from the DNS records of {}"
        plan.warnings.extend(format_names(warning, (route.host for route in list_routes(client))))
    else:
        require_no_volumes(host, contents)
    if has_ssh:
        plan.steps.extend(format_names("Move the backups of {}", _name_backups(contents)))
    losses = list_losses(contents, can_copy_artifacts=is_agent_online(host), can_copy_backups=has_ssh)
    if not abandon_data:
        require_no_losses(host, losses)
    plan.warnings.extend(losses)
    protected = name_volumes(v for v in (*contents.volumes, *contents.standbys) if v.HasField("protection"))
    if len(destinations) > 1:
        plan.steps.extend(format_names("Wait for new standbys of {}", protected))
    else:
        warning = "no node remains for the standbys of {}; remove them with `cloudless volume unprotect VOLUME`"
        plan.warnings.extend(format_names(warning, protected))
    return plan


def list_losses(contents: NodeContents, *, can_copy_artifacts: bool, can_copy_backups: bool) -> list[str]:
    """Describe the data that the cluster cannot take along, apart from volumes."""
    workloads = name_workloads(task for task in contents.tasks if has_unmanaged_data(task) or has_docker_data(task))
    workloads += contents.data_owners
    return [
        *format_names("the data of {} in host paths and Docker's own volumes cannot be moved", workloads),
        *format_names("the host has the only copy of {}", () if can_copy_artifacts else contents.artifacts),
        *format_names("the host stores backups of {}", () if can_copy_backups else _name_backups(contents)),
    ]


def require_no_losses(host: ClusterHost, losses: list[str]) -> None:
    if losses:
        remedy = "save this data" if is_agent_online(host) else "start the host and its agent"
        raise _refuse(host, losses, f"{remedy}, or add --abandon-data to continue without the data")


def require_no_volumes(host: ClusterHost, contents: NodeContents) -> None:
    """Raise Conflict if the node still has volumes. Each way to recover them loses data, so the user must choose."""
    if contents.volumes:
        commands = ", ".join(f"`cloudless {_suggest_recovery(volume)}`" for volume in contents.volumes)
        reasons = format_names("it has the current data of these volumes: {}", name_volumes(contents.volumes))
        hint = f"start the host and its agent, or give up the data that exists only there with {commands}"
        raise _refuse(host, reasons, "move them with `cloudless volume move`" if is_agent_online(host) else hint)


def name_volumes(volumes: Iterable[PersistentVolume]) -> list[str]:
    return [qualified(volume.namespace, volume.name) for volume in volumes]


def _name_backups(contents: NodeContents) -> list[str]:
    return [qualified(repository.namespace, repository.volume) for repository in contents.repositories]


def _suggest_recovery(volume: PersistentVolume) -> str:
    name = qualified(volume.namespace, volume.name)
    if volume.standby.captured_at_ms:
        return f"volume failover {name}"
    return f"backup restore {name}" if has_backup_elsewhere(volume) else f"volume release {name}"


def _check_voters(client: Client, host: ClusterHost) -> list[str]:
    if host.member is None or host.member.learner:
        return []
    others = [member for member in list_members(client).members if member.id != host.member.id]
    voters = [member for member in others if not member.learner]
    if not voters:
        hint = "add two hosts with `cloudless node add --prepare --coordinator --with-agent` first"
        if others:
            hint = f"run `cloudless cluster promote {others[0].name}` first"
        raise _refuse(host, ["it runs the only voting coordinator"], hint)
    if 2 * sum(voter.health == "healthy" for voter in voters) <= len(voters):
        hint = "repair or retire the unhealthy coordinators first; `cloudless cluster members` lists them"
        raise _refuse(host, ["the remaining coordinators would have no quorum"], hint)
    if len(others) >= 3:
        return []
    workers = (other for other in list_hosts(client).values() if other.member is None and is_agent_online(other))
    arguments = next((f"root@{worker.address}" for worker in workers if worker.address), "--with-agent root@HOST")
    return [
        "fewer than three coordinators remain, so the cluster loses its quorum if one of them fails; add one with "
        f"`cloudless node add --prepare --coordinator {arguments}`"
    ]


def _list_obstacles(client: Client, host: ClusterHost, contents: NodeContents) -> Iterator[str]:
    """Yield what a drain cannot move, except for the tasks that follow an unprotected volume before the drain."""
    drain = predict_drain(client, host.name)
    unprotected = name_volumes(volume for volume in contents.volumes if not volume.HasField("protection"))
    for volume in drain.volumes:
        if volume.outcome == STAYS and (name := qualified(volume.namespace, volume.name)) not in unprotected:
            yield f"volume {name} cannot move: {volume.reason}"
    grouped = {(w.record.namespace, w.record.name) for w in list_workloads(client) if w.record.spec.placement.group}
    followers = {
        task.id
        for task in (task.desired for task in contents.tasks if unprotected)
        if task.volume_ids or task.owner_task_id or (task.namespace, task.workload) in grouped
    }
    for task in drain.tasks:
        if task.outcome in (STAYS, STRANDED) and task.task_id not in followers:
            yield f"workload {qualified(task.namespace, task.workload)} cannot move: {task.reason}"


def _describe_moves(contents: NodeContents) -> Iterator[str]:
    protected = name_volumes(volume for volume in contents.volumes if volume.HasField("protection"))
    unprotected = set(name_volumes(contents.volumes)) - set(protected)
    yield from format_names("Move these volumes, whose tasks stop during the copy: {}", unprotected)
    yield from format_names("Move these volumes, which briefly stops their containers: {}", protected)
    yield from format_names("Drain the tasks of {}", name_workloads(contents.tasks))
    yield from format_names("Wait for another copy of {}", contents.artifacts)


def _refuse(host: ClusterHost, reasons: Iterable[str], hint: str) -> Conflict:
    return Conflict(f"cannot retire host {host.name}: {'; '.join(dict.fromkeys(reasons))}", hint=hint)
