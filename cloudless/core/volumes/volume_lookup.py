"""Look up and store volume records, and look up the volume directories that agents have reported."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from cloudless.core import keys
from cloudless.core.model import HeldVolume, VolumeMove, VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View


@dataclass(frozen=True, slots=True)
class VolumeCopy:
    """A volume directory on a node's disk. `agent_id` identifies the agent that reported the directory."""

    node_id: str
    agent_id: str
    held: HeldVolume


@dataclass(frozen=True, slots=True)
class StoredVolume:
    """A volume record and the store revision at which it was last modified."""

    record: VolumeRecord
    mod_revision: int


def find_volume(view: View, namespace: str, name: str) -> StoredVolume | None:
    """Return a volume's record, or None if the record does not exist."""
    stored = view.entries_of(VolumeRecord).get((namespace, name))
    return StoredVolume(stored.record, stored.mod_revision) if stored is not None else None


def uses_standbys(view: View) -> bool:
    """Return whether any volume is protected or has an unacknowledged failover."""
    return any(entry.record.protection or entry.record.failovers for entry in view.entries_of(VolumeRecord).values())


def find_move(record: VolumeRecord) -> VolumeMove | None:
    """Return a volume's active move, or None if no move is in progress."""
    return record.move if record.move is not None and not record.move.fault else None


def find_blocking_move(record: VolumeRecord) -> VolumeMove | None:
    """Return a volume's active move if the volume's tasks must not run, or None otherwise."""
    if (move := find_move(record)) is None:
        return None
    is_blocking = bool(move.final_snapshot_id) if move.incremental else not move.awaits_downloads
    return move if is_blocking else None


def is_handing_over(view: View, node_id: str) -> bool:
    """Return whether a protected volume is being moved off a node."""
    records = (entry.record for entry in view.entries_of(VolumeRecord).values())
    moves = (find_move(record) for record in records if record.node_id == node_id)
    return any(move is not None and move.incremental for move in moves)


def list_copies(view: View) -> Iterator[VolumeCopy]:
    """Yield all volume directories that agents have reported, except directories that are scheduled for deletion.

    The directories are sorted by node and then appear in the order in which the agent reported them.
    """
    for node_id in sorted(view.nodes):
        node = view.nodes[node_id]
        for directory in node.info.volumes if node.info is not None else ():
            if directory.id not in node.spec.deleted_volumes and directory.id not in node.spec.trashed_volumes:
                yield VolumeCopy(node_id, node.info.agent_id if node.info else "", directory)


def find_copies(view: View, namespace: str, name: str) -> tuple[VolumeCopy, ...]:
    """Return all directories on any node that store a copy of the named volume."""
    return tuple(copy for copy in list_copies(view) if (copy.held.namespace, copy.held.name) == (namespace, name))


def find_undismissed_copies(view: View, namespace: str, name: str) -> tuple[VolumeCopy, ...]:
    """Return the copies of a volume, except those that existed when a user deleted the volume."""
    copies = find_copies(view, namespace, name)
    return tuple(copy for copy in copies if copy.held.id not in view.nodes[copy.node_id].spec.dismissed_copies)


def matches_record(copy: VolumeCopy, record: VolumeRecord) -> bool:
    """Return whether `copy` is the directory that the volume currently uses, according to the volume's record in etcd.

    The node and agent are compared as well as the ID, because a disk may have moved to another machine or agent.
    """
    return (copy.held.id, copy.node_id, copy.agent_id) == (record.id, record.node_id, record.agent_id)


def list_stale_nodes(view: View) -> tuple[str, ...]:
    """Return the nodes that have not reported their volumes since the cluster was restored from a backup."""
    return tuple(id for id, node in sorted(view.nodes.items()) if node.info is not None and node.info.stale)


def monotonic_timestamp_ms(view: View, namespace: str, name: str, stored: StoredVolume | None, now_ms: int) -> int:
    """Return the current time, adjusted so that a volume's timestamps never go backward.

    The result is never earlier than any known timestamp of the volume.
    """
    times_ms = [now_ms, *(copy.held.created_at_ms for copy in find_copies(view, namespace, name))]
    if stored is not None:
        times_ms += [stored.record.created_at_ms, stored.record.released_at_ms]
    return max(times_ms)


def write_records(volumes: Sequence[StoredVolume], reason: str) -> Change:
    """Return the change that stores the records, on the condition that their revisions are still current."""
    by_key = {keys.volume(volume.record.namespace, volume.record.name): volume for volume in volumes}
    return Change(
        puts=tuple(PutRecord(key, volume.record) for key, volume in by_key.items()),
        preconditions=tuple(Precondition(key, volume.mod_revision) for key, volume in by_key.items()),
        reason=reason,
    )
