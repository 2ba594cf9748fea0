"""Plan the replication and garbage collection of pushed images and folders.

The leader keeps two copies of each version. The newest version is kept until a user or `image_expiry` deletes it. An
older or pending version is kept while a workload, its history, a release, a task or a database's backup refers to
it. It is also kept for `GRACE_MS` after it was pushed, except for an image that is older than all kept releases.
Agents delete their copies when a version has been removed from the record.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from cloudless.core.artifacts.artifact_catalog import StoredArtifact, list_artifacts, with_versions
from cloudless.core.artifacts.image_expiry import plan_image_expiry
from cloudless.core.artifacts.kept_releases import Limits, find_oldest_kept_ms, read_limits
from cloudless.core.artifacts.references import Uses, find_uses, map_uses
from cloudless.core.artifacts.replica_placement import COPIES, find_node, list_reachable, rank_targets
from cloudless.core.model import ArtifactKind, ArtifactVersion
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import Node, View

GRACE_MS = 3_600_000
REPLICATION_DELAY_MS = 20_000
"""How long an unresponsive node still counts as a holder, and how long a push has to create the second copy."""
SLOW_BYTES_PER_MS = 5_000
"""The assumed transfer rate, which gives large pushes more time.

A second concurrent copy would need twice the disk space and take twice as long.
"""


@dataclass(frozen=True, slots=True)
class Copy:
    """A request to copy a version from any node in `sources` to any node in `targets`.

    The best candidates come first.
    """

    stored: StoredArtifact
    digest: str
    sources: tuple[str, ...]
    targets: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ReplicationPlan:
    changes: tuple[Change, ...] = ()
    copies: tuple[Copy, ...] = ()


def plan_replication(view: View, now_ms: int) -> ReplicationPlan:
    """Plan which artifact versions to copy between nodes, and which artifact records to update."""
    artifacts = list(list_artifacts(view))
    may_prune = any(len(stored.record.versions) > 1 or stored.newest.pending for stored in artifacts)
    uses = map_uses(view) if may_prune else {}
    limits = read_limits(view)
    changes, copies = [], []
    for stored in artifacts:
        needed = list_needed_versions(view, stored, uses, limits, now_ms)
        kept = tuple(_without_removed_nodes(view, version) for version in needed)
        if kept != stored.record.versions:
            reason = (
                f"prune old versions and stale replica locations of {stored.title} in namespace "
                f"{stored.record.namespace}"
            )
            change = with_versions(stored, kept, reason)
            changes.append(change if kept else replace(change, puts=(), deletes=(stored.key,)))
        copies += [
            copy for version in reversed(kept) if (copy := _plan_copy(view, stored, version, now_ms)) is not None
        ]
    return ReplicationPlan(tuple(changes or plan_image_expiry(view, now_ms)), tuple(copies))


def list_needed_versions(
    view: View, stored: StoredArtifact, uses: Uses, limits: Limits, now_ms: int
) -> list[ArtifactVersion]:
    referenced = {use.digest for use in find_uses(uses, stored)}
    if not stored.newest.pending:
        referenced.add(stored.newest.digest)
    recent_ms = now_ms - GRACE_MS + 1
    if stored.record.kind is ArtifactKind.IMAGE:
        recent_ms = max(recent_ms, find_oldest_kept_ms(view, stored.record.namespace, limits))
    return [
        version
        for version in stored.record.versions
        if version.digest in referenced or version.pushed_at_ms >= recent_ms
    ]


def _without_removed_nodes(view: View, version: ArtifactVersion) -> ArtifactVersion:
    return replace(version, holders=tuple(holder for holder in version.holders if find_node(view, holder) is not None))


def _plan_copy(view: View, stored: StoredArtifact, version: ArtifactVersion, now_ms: int) -> Copy | None:
    counted = sum(_counts_as_holder(view.nodes[holder.node_id], now_ms) for holder in version.holders)
    delay_ms = REPLICATION_DELAY_MS + version.size_bytes // SLOW_BYTES_PER_MS
    being_pushed = len(version.holders) < COPIES and 0 <= now_ms - version.pushed_at_ms < delay_ms
    if counted >= COPIES or being_pushed:
        return None
    sources = list_reachable(view, version)
    targets = [node_id for node_id in rank_targets(view, stored, version.digest) if node_id not in sources]
    return Copy(stored, version.digest, tuple(sources), tuple(targets)) if sources and targets else None


def _counts_as_holder(node: Node, now_ms: int) -> bool:
    recently_changed = node.status is not None and now_ms - node.status.since_ms < REPLICATION_DELAY_MS
    return not node.spec.draining and (node.reachable or recently_changed)
