"""Find the pushed images and folders that workloads use, and that have too few copies."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from cloudless.core.artifacts.artifact_catalog import StoredArtifact, list_artifacts
from cloudless.core.artifacts.names import shorten_digest
from cloudless.core.artifacts.pinned_versions import Pin, list_pins
from cloudless.core.artifacts.replica_placement import COPIES, find_node, list_reachable, rank_targets
from cloudless.core.model.storage.artifact import ArtifactKind, ArtifactVersion
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem, join_names
from cloudless.core.monitoring.problems.stuck_operations import GRACE_MS, SLOW_BYTES_PER_MS
from cloudless.core.state.cluster_view import View


def find_artifact_problems(view: View, now_ms: int, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    if view.cluster is not None and view.cluster.recovering:
        return
    copies = min(COPIES, len(view.nodes))
    scarce = [
        (stored, version)
        for stored in list_artifacts(view)
        if may_see(stored.record.namespace)
        for version in stored.record.versions
        if len(list_reachable(view, version)) < copies
    ]
    users = _map_users(view) if scarce else {}
    for stored, version in scarce:
        record = stored.record
        if workloads := users.get((record.namespace, Pin(record.kind, record.name, version.digest))):
            yield from _check_copies(view, stored, version, workloads, now_ms)


def _map_users(view: View) -> dict[tuple[str, Pin], list[str]]:
    users: dict[tuple[str, Pin], list[str]] = {}
    for (namespace, name), workload in sorted(view.workloads.items()):
        for pin in () if workload.record.deleted_at_ms else dict.fromkeys(list_pins(workload.record.spec)):
            users.setdefault((namespace, pin), []).append(f"{namespace}/{name}")
    return users


def _check_copies(
    view: View, stored: StoredArtifact, version: ArtifactVersion, workloads: Sequence[str], now_ms: int
) -> Iterator[ClusterProblem]:
    record = stored.record
    subject = f"{record.namespace}/{record.name}@{shorten_digest(version.digest)}"
    title = f"the pushed {record.kind.value} {record.name}, which is used by {join_names(workloads)}"
    holders = [holder.node_id for holder in version.holders if find_node(view, holder)]
    if not list_reachable(view, version):
        directory = " DIRECTORY" if record.kind is ArtifactKind.FOLDER else ""
        push = f"`cloudless {record.kind.value} push {record.name}{directory} -n {record.namespace}`"
        first_step = f"Bring back {' or '.join(holders)}, or run" if holders else "Run"
        yield build_problem(
            "artifact-unavailable",
            subject,
            f"no reachable node has a copy of {title}",
            f"{first_step} {push} and deploy again. Until then, new containers may be unable to start.",
            causes=(f"node-offline/{node_id}" for node_id in holders),
            workloads=workloads,
        )
    elif len(holders) == 1 and _is_copy_overdue(view, stored, version, holders[0], now_ms):
        yield build_problem(
            "artifact-not-copied",
            subject,
            f"only node {holders[0]} has a copy of {title}",
            "Check the free disk space of the other nodes. The leader retries automatically, and logs each failure.",
            workloads=workloads,
        )


def _is_copy_overdue(view: View, stored: StoredArtifact, version: ArtifactVersion, holder: str, now_ms: int) -> bool:
    started_by_ms = now_ms - GRACE_MS - version.size_bytes // SLOW_BYTES_PER_MS
    statuses = (view.nodes[name].status for name in rank_targets(view, stored, version.digest) if name != holder)
    return any(status and max(status.since_ms, version.pushed_at_ms) <= started_by_ms for status in statuses)
