"""Diagnostic rules for the cluster as a whole, such as reachability, quorum and leadership.

Each rule derives findings from facts independently of the other rules. A rule does not report a problem that another
finding already covers. For example, an unresponsive coordinator is not also reported as a missing link.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.monitoring.doctor.facts import ClusterFacts, CoordinatorFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.unit_formatting import duration

ELECTIONS_MAX = 4
STALE_S = 3.0
CLOCK_OFFSET_MAX_S = 1.0
WAITING_PHASES = ("fresh", "forming", "lost")
EVIDENCE_MAX = 8


def check_reachability(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report coordinators that did not respond or that rejected the request.

    The finding is `coordinator-silent` if the coordinator's ID is known, and `address-unanswered` if only its address
    is known.
    """
    if not cluster.answering and not any(coordinator.denied for coordinator in cluster.coordinators):
        errors = tuple(f"{coordinator.address}: {coordinator.error}" for coordinator in cluster.coordinators)
        yield create_finding("no-coordinator", "", *errors[:EVIDENCE_MAX])
    for coordinator in cluster.coordinators:
        if coordinator.denied:
            yield create_finding("denied", coordinator.id or coordinator.address, coordinator.error)
        elif coordinator.foreign:
            yield create_finding("not-a-coordinator", coordinator.address, coordinator.error)
        elif coordinator.error and coordinator.id:
            yield create_finding("coordinator-silent", coordinator.id, f"{coordinator.address}: {coordinator.error}")
        elif coordinator.error and coordinator.listed and cluster.answering and not _is_already_reported(cluster):
            yield create_finding("address-unanswered", coordinator.address, coordinator.error)


def _is_already_reported(cluster: ClusterFacts) -> bool:
    """Return whether a finding for an unresponsive coordinator address would duplicate a finding for an unresponsive
    etcd member.
    """
    identified = sum(bool(coordinator.error and coordinator.id) for coordinator in cluster.coordinators)
    unanswered = {
        member.name for coordinator in cluster.answering for member in coordinator.members if member.answers is False
    }
    unidentified = sum(
        bool(coordinator.error and not coordinator.id and not coordinator.foreign)
        for coordinator in cluster.coordinators
    )
    return not identified and 0 < unidentified <= len(unanswered)


def check_cluster_identity(cluster: ClusterFacts) -> Iterator[Finding]:
    """Check that all coordinators have joined the same cluster."""
    for coordinator in cluster.answering:
        if coordinator.phase in WAITING_PHASES:
            yield create_finding(
                "waiting-to-form",
                coordinator.id or coordinator.address,
                coordinator.waiting_for or f"its phase is {coordinator.phase}",
            )
    if has_several_clusters(cluster):
        evidence = (
            f"coordinator {coordinator.id} at {coordinator.address} has cluster ID {coordinator.cluster_id or '-'} "
            f"and etcd cluster ID {_get_etcd_cluster_id(coordinator):x}"
            for coordinator in cluster.answering
            if _get_etcd_cluster_id(coordinator)
        )
        yield create_finding("two-clusters", "", *sorted(evidence))


def has_several_clusters(cluster: ClusterFacts) -> bool:
    stores = {_get_etcd_cluster_id(coordinator) for coordinator in cluster.answering} - {0}
    names = {coordinator.cluster_id for coordinator in cluster.answering} - {""}
    return len(stores) > 1 or len(names) > 1


def _get_etcd_cluster_id(coordinator: CoordinatorFacts) -> int:
    return coordinator.etcd_cluster_id or (coordinator.store.cluster_id if coordinator.store else 0)


def check_leadership(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report a lost quorum, a missing leader, or frequent leader changes."""
    joined = [coordinator for coordinator in cluster.answering if coordinator.phase not in WAITING_PHASES]
    if not joined:
        return
    if not any(coordinator.store and coordinator.store.leader_id for coordinator in joined) and any(
        _is_disconnected(coordinator) for coordinator in joined
    ):
        yield _report_no_quorum(cluster, joined)
    elif not any(coordinator.leader_id for coordinator in joined):
        yield create_finding(
            "no-leader",
            "",
            *(
                f"coordinator {coordinator.id} is at store revision {coordinator.revision} and reports that there is "
                "no leader"
                for coordinator in joined
            ),
        )
    if cluster.elections > ELECTIONS_MAX:
        minutes = round(cluster.elections_within_s / 60)
        terms = sorted({coordinator.term for coordinator in joined})
        yield create_finding(
            "leader-flapping",
            "",
            f"current terms: {', '.join(map(str, terms))}",
            count=cluster.elections,
            minutes=minutes,
        )


def _is_disconnected(coordinator: CoordinatorFacts) -> bool:
    return (
        coordinator.health == "unavailable"
        or coordinator.staleness_s > STALE_S
        or coordinator.staleness_s < 0
        or coordinator.store is None
    )


def _report_no_quorum(cluster: ClusterFacts, joined: list[CoordinatorFacts]) -> Finding:
    members = max((coordinator.members for coordinator in joined), key=len)
    voters = [member for member in members if not member.learner]
    responding_ids = {coordinator.id for coordinator in joined if coordinator.store}
    missing = sorted(member.name or f"{member.id:x}" for member in voters if member.name not in responding_ids)
    evidence = [
        f"{coordinator.id}: {coordinator.store_error or 'the etcd member has no leader'}, "
        f"state {_describe_state_age(coordinator)}"
        for coordinator in joined
    ]
    return create_finding(
        "no-quorum",
        "",
        *evidence,
        living=len(responding_ids),
        voters=len(voters) or "its",
        missing=", ".join(missing) or "see the other findings",
    )


def _describe_state_age(coordinator: CoordinatorFacts) -> str:
    return "not loaded" if coordinator.staleness_s < 0 else f"{duration(coordinator.staleness_s)} old"


def check_peer_links(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report coordinators that respond to the CLI but are not connected to each other."""
    responding_ids = {coordinator.id for coordinator in cluster.answering if coordinator.id}
    for coordinator in cluster.answering:
        missing = sorted((responding_ids & set(coordinator.known)) - {coordinator.id, *coordinator.linked})
        if missing:
            yield create_finding(
                "links-missing",
                coordinator.id,
                f"connected to: {', '.join(sorted(coordinator.linked)) or 'none'}",
                missing=", ".join(missing),
            )


def check_state(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report inconsistent, stale or unreadable cluster state. Also report objects that a controller cannot process."""
    yield from _check_digests(cluster)
    quorate = any(coordinator.store and coordinator.store.leader_id for coordinator in cluster.answering)
    for coordinator in cluster.answering:
        if quorate and coordinator.staleness_s > STALE_S:
            yield create_finding(
                "stale", coordinator.id, coordinator.store_error, staleness=duration(coordinator.staleness_s)
            )
        if coordinator.set_aside:
            failures = tuple(f"{subject}: {message}" for subject, message in coordinator.set_aside)
            yield create_finding("set-aside", coordinator.id, *failures[:EVIDENCE_MAX], count=len(failures))
    quarantine = dict(entry for coordinator in cluster.answering for entry in coordinator.quarantine)
    if quarantine:
        evidence = tuple(f"{key}: {reason}" for key, reason in sorted(quarantine.items()))
        yield create_finding("quarantined", "", *evidence[:EVIDENCE_MAX], count=len(quarantine))


def _check_digests(cluster: ClusterFacts) -> Iterator[Finding]:
    by_revision: dict[int, dict[str, str]] = {}
    for coordinator in cluster.answering:
        if coordinator.digest and coordinator.digest_revision:
            by_revision.setdefault(coordinator.digest_revision, {})[coordinator.id] = coordinator.digest
    for revision, digests in sorted(by_revision.items()):
        if len(set(digests.values())) > 1:
            evidence = (f"{id}: {digest}" for id, digest in sorted(digests.items()))
            yield create_finding("digest-differs", "", *evidence, revision=revision)


def _find_freshest(cluster: ClusterFacts) -> CoordinatorFacts | None:
    serving = [
        coordinator for coordinator in cluster.answering if coordinator.health and coordinator.health != "unavailable"
    ]
    return max(serving, key=lambda coordinator: (coordinator.revision, coordinator.id), default=None)


def check_nodes(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report a cluster without a ready node, and cordoned nodes. Each failing node is a cluster problem."""
    freshest = _find_freshest(cluster)
    if freshest is None:
        return
    total, ready = freshest.nodes_total, freshest.nodes_ready
    if ready == 0 and (total or freshest.workloads_total):
        yield create_finding(
            "no-ready-node", "", f"{freshest.workloads_total} workloads", *_list_unavailable_nodes(cluster), total=total
        )
    elif freshest.nodes_cordoned:
        yield create_finding("nodes-cordoned", "", cordoned=freshest.nodes_cordoned, total=total)


def _list_unavailable_nodes(cluster: ClusterFacts) -> Iterator[str]:
    yield from (f"{node_id}: {phase}" for node_id, phase in cluster.nodes_away[:EVIDENCE_MAX])
    if len(cluster.nodes_away) > EVIDENCE_MAX:
        yield f"{len(cluster.nodes_away) - EVIDENCE_MAX} more nodes are not shown; see `cloudless node list`"


def check_memory_limits(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report nodes that cannot enforce the memory limits of tasks."""
    if unlimited := cluster.nodes_unlimited:
        evidence = (f"{node_id}: {reason}" for node_id, reason in unlimited[:EVIDENCE_MAX])
        yield create_finding("nodes-unlimited", "", *evidence, count=len(unlimited))


def check_duplicate_nodes(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report node IDs that are used by two machines."""
    for node_id, message in cluster.namesakes:
        yield create_finding("node-taken", node_id, message)


def check_clocks(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report coordinators whose clocks are off by more than one second. The measurement uncertainty is added to this
    limit.
    """
    for coordinator in cluster.answering:
        offset_s = coordinator.clock_offset_s
        if offset_s is not None and abs(offset_s) > CLOCK_OFFSET_MAX_S + coordinator.clock_uncertainty_s:
            yield create_finding(
                "clock-skew",
                coordinator.id,
                f"the clock offset is {offset_s:+.1f} s, with an uncertainty of "
                f"{coordinator.clock_uncertainty_s:.1f} s",
                offset=duration(abs(offset_s)),
                direction="ahead of" if offset_s > 0 else "behind",
            )
