"""Derive the problems of the coordinators and of etcd."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from cloudless.core.cluster.membership.membership_queries import count_peak_voters
from cloudless.core.cluster.membership.quorum import quorum_of
from cloudless.core.cluster.seeds.host_address import ADDRESS_HINT
from cloudless.core.model import AuthorityPhase
from cloudless.core.model.node_condition import CLOCK_SKEW, DISK_PRESSURE, INODE_PRESSURE
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem, join_names
from cloudless.core.monitoring.problems.coordinator_checks import describe_expiry
from cloudless.core.monitoring.problems.node_contents import NodeContents
from cloudless.core.monitoring.problems.routes.access_problems import ACCESS_KINDS
from cloudless.core.state.cluster_view import View

AUTHORITY_WARNING_MS = 30 * 86_400_000
_CAUSE_BY_KIND = {
    "coordinator-disk-low": DISK_PRESSURE,
    "coordinator-inodes-low": INODE_PRESSURE,
    "coordinator-clock-skew": CLOCK_SKEW,
    "etcd-restarting": "coordinator-unhealthy",
    "etcd-filling": "etcd-full",
}
"""For each self-reported kind, the kind that describes the same fault if it has the same subject."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Observations:
    """The facts that a coordinator observes directly, because they are not stored in etcd.

    - `members` and `voters` contain coordinator IDs. Both are empty until etcd has returned its member list.
    - `responding` lists the voters to which this coordinator is connected, including itself.
    - `health_problems` maps coordinator IDs to the problems that they report about their own etcd members.
    - `space_shortage` is the reason why writes from users are rejected, or "".
    - `tasks_unplaced` is the leader's count of the tasks that fit on no node.
    - `missing_backups` maps coordinator IDs to the name of the backup that the coordinator did not find.
    - `self_reported` lists the results of `coordinator_checks` and `access_problems` on all coordinators.
    """

    leader_id: str = ""
    members: frozenset[str] = frozenset()
    voters: frozenset[str] = frozenset()
    responding: frozenset[str] = frozenset()
    health_problems: Mapping[str, str] = field(default_factory=dict)
    space_shortage: str = ""
    etcd_errors: tuple[str, ...] = ()
    tasks_unplaced: int = 0
    missing_backups: Mapping[str, str] = field(default_factory=dict)
    self_reported: tuple[ClusterProblem, ...] = ()

    @property
    def down(self) -> list[str]:
        """The voters that neither respond nor report a problem of their own."""
        return sorted(self.voters - self.responding - self.health_problems.keys())

    @property
    def has_quorum(self) -> bool:
        return len(self.responding) >= quorum_of(len(self.voters))


def find_coordinator_problems(
    view: View, observed: Observations, get_contents: Callable[[str], NodeContents]
) -> Iterator[ClusterProblem]:
    """Yield the problems of individual coordinators, followed by the problems of the quorum and of etcd."""
    for coordinator_id in observed.down:
        # A host cannot be replaced without a quorum.
        recovery = get_contents(coordinator_id).describe_recovery(coordinator_id) if observed.has_quorum else ""
        yield build_problem(
            "coordinator-down",
            coordinator_id,
            f"coordinator {coordinator_id} does not respond",
            f"Start the host and its coordinator, and check its network. {ADDRESS_HINT}. {recovery}".strip(),
            since_ms=_find_loss_time_ms(view, coordinator_id),
            actions=get_contents(coordinator_id).list_recovery_actions() if recovery else (),
            coordinators=[coordinator_id],
        )
    for coordinator_id, description in sorted(observed.health_problems.items()):
        yield build_problem(
            "coordinator-unhealthy",
            coordinator_id,
            f"{coordinator_id} {description}",
            f"Run `cloudless doctor` to check the disk and the network of coordinator {coordinator_id}, and read the "
            "coordinator's log.",
            causes=() if observed.has_quorum else (f"coordinator-down/{name}" for name in observed.down),
            coordinators=[coordinator_id],
        )
    yield from _find_quorum_problems(view, observed)
    yield from _find_store_problems(view, observed)


def list_self_reported(
    observed: Observations, others: Sequence[ClusterProblem], *, restricted: bool
) -> Iterator[ClusterProblem]:
    """Yield the problems that coordinators report about themselves, linked to their causes in `others`."""
    for problem in observed.self_reported:
        if restricted and problem.kind == "controller-failing":  # The error can name objects of any namespace.
            yield replace(problem, message="a coordinator keeps failing to process some objects")
        elif problem.kind not in (*ACCESS_KINDS, "node-offline"):
            cause = (_CAUSE_BY_KIND.get(problem.kind), problem.subject)
            yield replace(problem, causes=tuple(other.id for other in others if (other.kind, other.subject) == cause))


def explain_offline_nodes(observed: Observations, problems: Sequence[ClusterProblem]) -> Iterator[ClusterProblem]:
    """Add the cause that the coordinator on an offline node's host reports. Such a host must not be replaced."""
    reports = {problem.id: problem for problem in observed.self_reported if problem.kind == "node-offline"}
    for problem in problems:
        if report := reports.get(problem.id):
            message = f"node {problem.subject} is offline: {report.message}"
            yield replace(problem, message=message, fix=report.fix, actions=())
        else:
            yield problem


def find_authority_problems(view: View, now_ms: int) -> Iterator[ClusterProblem]:
    records = (authority.record for authority in view.authorities.values())
    expiry_ms = min((ca.not_after_ms for ca in records if ca.phase is not AuthorityPhase.RETIRING), default=0)
    if expiry_ms and now_ms >= expiry_ms - AUTHORITY_WARNING_MS:
        yield build_problem(
            "authority-expiring",
            "",
            f"a certificate authority of the cluster {describe_expiry(expiry_ms, now_ms)}",
            "Check the clocks of the coordinators, and run `cloudless ca rotate`. Without a valid authority, "
            "coordinators, agents and clients reject each other.",
            since_ms=expiry_ms - AUTHORITY_WARNING_MS,
        )


def _find_loss_time_ms(view: View, coordinator_id: str) -> int:
    """Return the time of the event that recorded the loss of a coordinator, or 0 if that event does not exist."""
    subject = f"coordinator/{coordinator_id}"
    kinds = ("CoordinatorLost", "CoordinatorReady")
    events = (event for event in view.events.values() if event.subject == subject and event.kind in kinds)
    latest = max(events, key=lambda event: event.id, default=None)
    return latest.at_ms if latest is not None and latest.kind == "CoordinatorLost" else 0


def _find_quorum_problems(view: View, observed: Observations) -> Iterator[ClusterProblem]:
    voters = len(observed.voters)
    if not observed.leader_id and observed.has_quorum:
        yield build_problem(
            "no-leader",
            "",
            "there is no leader",
            "Wait ten seconds. If there is still no leader, run `cloudless doctor` and read the coordinator logs.",
        )
    elif not observed.leader_id:
        missing = sorted(observed.voters - observed.responding)
        yield build_problem(
            "no-quorum",
            "",
            f"there is no leader: {len(observed.responding)} of {voters} voters are reachable, but a quorum requires "
            f"{quorum_of(voters)}. No changes are possible until the quorum is restored. Services keep running unless "
            "they use automatic failover or stopAfter",
            f"Start the missing coordinators ({join_names(missing)}). If a majority is permanently lost, run "
            "`cloudless cluster recover`.",
            causes=(f"coordinator-down/{name}" for name in observed.down),
            coordinators=missing,
        )
    if voters in (1, 2) and count_peak_voters(view, voters) > 1:
        yield build_problem(
            "few-voters",
            "",
            f"the cluster has only {voters} voter{'s' * (voters > 1)} and becomes unavailable if one fails",
            "To tolerate a failure, run three coordinators. Add one with "
            "`cloudless node add --prepare --coordinator root@HOST`.",
            coordinators=observed.voters,
        )


def _find_store_problems(view: View, observed: Observations) -> Iterator[ClusterProblem]:
    if observed.space_shortage:
        yield build_problem(
            "etcd-full",
            "",
            f"user writes are rejected: {observed.space_shortage}",
            "Run `cloudless cluster maintenance run`. If that is not enough, raise CLOUDLESS_ETCD_QUOTA_MB on all "
            "coordinators, or delete services that you no longer need.",
        )
    if observed.etcd_errors:
        yield build_problem(
            "etcd-error",
            "",
            f"etcd: {'; '.join(observed.etcd_errors)}",
            "Run `cloudless doctor` to inspect every etcd member.",
        )
    if view.quarantined:
        yield build_problem(
            "unreadable-records",
            "",
            f"{len(view.quarantined)} records in the cluster store cannot be read and are ignored",
            "If a newer version of cloudless wrote the records, upgrade to that version again. Otherwise, recreate "
            "the objects with `cloudless workload apply`, or delete the keys with etcdctl.",
        )
