"""What the leader does for images and folders: keep two copies of each version, and drop the versions nobody needs.

The newest version stays until a person deletes it. Another one stays while a workload, its history or a task names it,
and for `GRACE_MS` after it was pushed. Agents delete their copies when they learn that a version is off the record.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from cloudless.core.artifacts.holders import COPIES, find_node, list_reachable, rank_targets
from cloudless.core.artifacts.records import Stored, list_artifacts, with_versions
from cloudless.core.artifacts.uses import Uses, find_uses, map_uses
from cloudless.core.model import ArtifactVersion
from cloudless.core.plan import Change
from cloudless.core.state.view import Node, View

GRACE_MS = 3_600_000
PATIENCE_MS = 20_000
"""So long a silent node counts as a holder still, and the second copy is left to the push."""
SLOW_BYTES_PER_MS = 5_000
"""The push has longer for a large one: two copies at once would need twice the room, and take twice as long."""


@dataclass(frozen=True, slots=True)
class Copy:
    """One more copy is needed, from any of `sources` to any of `targets`, the best first."""

    stored: Stored
    digest: str
    sources: tuple[str, ...]
    targets: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Upkeep:
    changes: tuple[Change, ...] = ()
    copies: tuple[Copy, ...] = ()


def plan_upkeep(view: View, now_ms: int) -> Upkeep:
    """Return what is to be written, and what to be copied."""
    artifacts = list(list_artifacts(view))
    uses = map_uses(view) if any(len(stored.record.versions) > 1 for stored in artifacts) else {}
    changes, copies = [], []
    for stored in artifacts:
        kept = tuple(_without_gone(view, one) for one in _list_needed(stored, uses, now_ms))
        if kept != stored.record.versions:
            reason = f"{stored.title} of {stored.record.namespace}: old versions and lost copies are forgotten"
            changes.append(with_versions(stored, kept, reason))
        copies += [copy for one in reversed(kept) if (copy := _plan_copy(view, stored, one, now_ms)) is not None]
    return Upkeep(tuple(changes), tuple(copies))


def _list_needed(stored: Stored, uses: Uses, now_ms: int) -> list[ArtifactVersion]:
    named = {stored.newest.digest, *(use.digest for use in find_uses(uses, stored))}
    return [one for one in stored.record.versions if one.digest in named or now_ms - one.pushed_at_ms < GRACE_MS]


def _without_gone(view: View, version: ArtifactVersion) -> ArtifactVersion:
    return replace(version, holders=tuple(one for one in version.holders if find_node(view, one) is not None))


def _plan_copy(view: View, stored: Stored, version: ArtifactVersion, now_ms: int) -> Copy | None:
    counted = sum(_counts(view.nodes[one.node_id], now_ms) for one in version.holders)
    patience_ms = PATIENCE_MS + version.size_bytes // SLOW_BYTES_PER_MS
    being_pushed = len(version.holders) < COPIES and 0 <= now_ms - version.pushed_at_ms < patience_ms
    if counted >= COPIES or being_pushed:
        return None
    sources = list_reachable(view, version)
    targets = [node_id for node_id in rank_targets(view, stored, version.digest) if node_id not in sources]
    return Copy(stored, version.digest, tuple(sources), tuple(targets)) if sources and targets else None


def _counts(node: Node, now_ms: int) -> bool:
    just_left = node.status is not None and now_ms - node.status.since_ms < PATIENCE_MS
    return not node.spec.draining and (node.reachable or just_left)
