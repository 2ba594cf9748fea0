"""Reduce the what-if report for each host to its effect on one project."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from cloudless.core.backups.wal.failover import expects_replay
from cloudless.core.cluster.membership.member_status import MemberView
from cloudless.core.model import ImagePullPolicy
from cloudless.core.model.storage.standby_download import STANDBY_DOWNLOAD_FAILED
from cloudless.core.monitoring import loss_report
from cloudless.core.monitoring.loss_report import LossReport, TaskOutcome, VolumeOutcome
from cloudless.core.monitoring.what_if.loss import Loss, resolve_loss
from cloudless.core.monitoring.what_if.name_outcomes import (
    ResolvedNames,
)
from cloudless.core.monitoring.what_if.prediction import predict_loss
from cloudless.core.network.settings import is_proxy_node, network_of
from cloudless.core.orchestration.condition_evictions import has_unmanaged_data
from cloudless.core.protection.databases import find_replay_error
from cloudless.core.protection.outcomes import (
    HOST,
    NO,
    PARTLY,
    UNKNOWN,
    YES,
    FailureOutcome,
    Finding,
    build_outcome,
)
from cloudless.core.protection.services import list_services, list_unready
from cloudless.core.standbys.protection_requests import compute_max_loss_s, estimate_downtime_s
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.inherited_protection import list_volume_users
from cloudless.core.volumes.volume_lookup import find_volume

_NAME_FINDINGS = {
    loss_report.UNREACHABLE: (NO, "visitors cannot reach {host}, because {reason}; see `cloudless dns --help`"),
    loss_report.DEGRADED: (PARTLY, "DNS sends some visitors of {host} to a dead node; see `cloudless dns --help`"),
    loss_report.NOT_CHECKED: (UNKNOWN, "{host} was not checked, because {reason}"),
    loss_report.MOVES: (YES, "the cluster withdraws the host's address from {host}"),
}
_VOLUME_FINDINGS = {
    loss_report.MANUAL_FAILOVER: (NO, "does not fail over automatically"),
    loss_report.RESTORE: (NO, "must be restored from a backup"),
    loss_report.LOST: (NO, "is lost"),
    loss_report.RECREATED: (PARTLY, "is replaced with an empty volume"),
}


def assess_hosts(
    view: View,
    namespace: str,
    members: Sequence[MemberView],
    now_ms: int,
    *,
    shows_reasons: bool,
    resolved: ResolvedNames | None = None,
) -> Iterator[FailureOutcome]:
    """Hosts with the same outcome share an entry. The scheduler's reasons can name other namespaces."""
    voters = {member.label: member.healthy for member in members if not member.learner}
    losses: dict[Loss, str] = {}
    for host in (*sorted(view.nodes), *sorted(voters)):
        losses.setdefault(resolve_loss(view, members, [host]), host)
    outcomes: dict[FailureOutcome, list[str]] = {}
    for loss, host in losses.items():
        report = predict_loss(view, loss, voters, now_ms, resolved)
        findings = list(_assess_report(view, namespace, report, shows_reasons))
        if any(result != YES for result, _ in findings) and (outages := _describe_outages(view, voters, loss)):
            findings.append((YES if report.quorum.survives else PARTLY, outages))
        outcome = build_outcome(HOST, "", findings or [(YES, "no service is interrupted")])
        outcomes.setdefault(outcome, []).append(host)
    for outcome, hosts in outcomes.items():
        names = " or ".join(hosts) if len(hosts) <= 3 else f"{hosts[0]} or one of {len(hosts) - 1} other hosts"
        yield replace(outcome, title=f"Loss of {names}", hosts=tuple(hosts))


def _assess_report(view: View, namespace: str, report: LossReport, shows_reasons: bool) -> Iterator[Finding]:
    if view.nodes.keys() <= set(report.node_ids):
        yield NO, "no other host can run the project, so it is down until the host returns or you recover it"
        return
    services = list_services(view, namespace)
    down = [record.name for record in services if f"{namespace}/{record.name}" in report.unavailable_workloads]
    tasks = [task for task in report.tasks if task.namespace == namespace]
    if down:
        yield NO, f"these services stay down: {', '.join(down)}"
    if not report.quorum.survives:
        yield PARTLY, "the coordinators lose their majority, so nothing is replaced or deployed"
    if any(record.spec.service.routes for record in services) and not _has_remaining_proxy(view, report):
        yield NO, "no remaining node runs the proxy for the project's routes"
    for name in (name for name in report.names if name.namespace == namespace):
        result, effect = _NAME_FINDINGS[name.outcome]
        yield result, effect.format(host=name.host, reason=name.reason)
    if unready := list_unready(view, namespace):
        yield UNKNOWN, f"these services are not ready now: {', '.join(unready)}"
    for task in tasks if report.quorum.survives else ():
        yield from _assess_task(view, task if shows_reasons else replace(task, reason=""))
    if moved := sorted({task.workload for task in tasks if task.outcome == loss_report.MOVES}):
        yield YES, f"these services restart on other hosts: {', '.join(moved)}"
    volumes = [volume for volume in report.volumes if volume.namespace == namespace]
    yield from (_assess_volume(view, volume) for volume in volumes if volume.outcome in _VOLUME_FINDINGS)
    yield from _describe_failovers(view, [v for v in volumes if v.outcome == loss_report.AUTOMATIC_FAILOVER])


def _describe_outages(view: View, voters: Mapping[str, bool], loss: Loss) -> str:
    """A prediction starts from the current state, so the result may be better once the other hosts have returned."""
    nodes = {node.id for node in view.nodes.values() if node.info and not node.reachable} - set(loss.node_ids)
    coordinators = {name for name, is_healthy in voters.items() if not is_healthy} - set(loss.coordinator_ids)
    down = [f"host {name}" for name in sorted(nodes & coordinators)]
    down += [f"coordinator {name}" for name in sorted(coordinators - nodes)]
    down += [f"node {name}" for name in sorted(nodes - coordinators)]
    verb = "is" if len(down) == 1 else "are"
    return f"{', '.join(down)} {verb} already down, so this would be an additional failure" if down else ""


def _has_remaining_proxy(view: View, report: LossReport) -> bool:
    remaining = (node for node in view.nodes.values() if node.reachable and node.id not in report.node_ids)
    return any(is_proxy_node(node, network_of(view)) for node in remaining)


def _assess_task(view: View, outcome: TaskOutcome) -> Iterator[Finding]:
    task, name, node_id = view.tasks[outcome.task_id], outcome.workload, outcome.to_node_id
    if outcome.outcome == loss_report.STRANDED:
        yield PARTLY, f"a replica of {name} cannot be replaced: {outcome.reason}".removesuffix(": ")
    if has_unmanaged_data(task):
        yield PARTLY, f"service {name} loses its data in host paths or anonymous volumes"
    if outcome.outcome != loss_report.MOVES:
        return
    if task.desired.volume_ids and any(c.kind == STANDBY_DOWNLOAD_FAILED for c in view.nodes[node_id].conditions):
        yield UNKNOWN, f"service {name} may not start, because a download has failed on node {node_id}"
    if task.desired.spec.image_pull_policy is ImagePullPolicy.NEVER and not task.desired.spec.image_digest:
        yield UNKNOWN, f"service {name} starts only if node {node_id} already has its image"


def _assess_volume(view: View, volume: VolumeOutcome) -> Finding:
    result, effect = _VOLUME_FINDINGS[volume.outcome]
    if volume.outcome != loss_report.RECREATED:
        effect += f": {volume.reason}"
    if not any(list_volume_users(view, volume.namespace, [volume.name])):
        return PARTLY if volume.outcome == loss_report.LOST else YES, f"the unused volume {volume.name} {effect}"
    return result, f"volume {volume.name} {effect}"


def _describe_failovers(view: View, volumes: Sequence[VolumeOutcome]) -> Iterator[Finding]:
    stored = (find_volume(view, volume.namespace, volume.name) for volume in volumes)
    records = [volume.record for volume in stored if volume]
    if settings := [record.protection for record in records if record.protection]:
        names, downtime_s = ", ".join(volume.name for volume in volumes), max(map(estimate_downtime_s, settings))
        usual_s, worst_s = max(other.interval_s for other in settings), max(map(compute_max_loss_s, settings))
        yield YES, f"these volumes fail over after about {downtime_s} s: {names}"
        loss = f"about {usual_s:g} s of writes are lost, and {worst_s} s in the worst case"
        streamed = (record for record in records if expects_replay(view, record))
        if replayed := ", ".join(record.name for record in streamed if not find_replay_error(view, record)):
            loss = f"{replayed} usually loses less than a second, because its log is replayed; otherwise, {loss}"
        yield YES, loss
