"""Which directories of volumes the agents hold, and what the records say of each."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from cloudless.core.keys import Kind
from cloudless.core.model import HeldVolume, VolumeMove, VolumeRecord
from cloudless.core.state.view import View


@dataclass(frozen=True, slots=True)
class Copy:
    """A volume's directory on a node's disk. `agent_id` is that of the agent that reported it."""

    node_id: str
    agent_id: str
    held: HeldVolume


@dataclass(frozen=True, slots=True)
class Known:
    """A volume's record with its mod revision."""

    record: VolumeRecord
    mod_revision: int


def find_volume(view: View, namespace: str, name: str) -> Known | None:
    """Return a volume's record, None if there is none."""
    stored = view.held(Kind.VOLUME).get((namespace, name))
    if stored is None or not isinstance(stored.record, VolumeRecord):
        return None
    return Known(stored.record, stored.mod_revision)


def find_move(record: VolumeRecord) -> VolumeMove | None:
    """Return the order to move a volume, None if none stands."""
    return record.move if record.move is not None and not record.move.fault else None


def list_copies(view: View) -> Iterator[Copy]:
    """Yield every directory that an agent holds and is not to delete, by node and in its order."""
    for node_id in sorted(view.nodes):
        node = view.nodes[node_id]
        for held in node.info.volumes if node.info is not None else ():
            if held.id not in node.spec.deleted_volumes and held.id not in node.spec.trashed_volumes:
                yield Copy(node_id, node.info.agent_id if node.info else "", held)


def find_copies(view: View, namespace: str, name: str) -> tuple[Copy, ...]:
    """Return the directories that were made for a volume of this name."""
    return tuple(copy for copy in list_copies(view) if (copy.held.namespace, copy.held.name) == (namespace, name))


def is_volume(copy: Copy, record: VolumeRecord) -> bool:
    """Return whether a record is about this very directory: a disk may have moved to another machine, or agent."""
    return (copy.held.id, copy.node_id, copy.agent_id) == (record.id, record.node_id, record.agent_id)


def find_unheard(view: View) -> tuple[str, ...]:
    """Return the nodes that have not said since the state was restored which volumes they hold."""
    return tuple(id for id, node in sorted(view.nodes.items()) if node.info is not None and node.info.stale)


def latest_ms(view: View, namespace: str, name: str, known: Known | None, now_ms: int) -> int:
    """Return when a record is written now, by a clock that is never behind what is known of its volume."""
    times_ms = [now_ms, *(copy.held.created_at_ms for copy in find_copies(view, namespace, name))]
    if known is not None:
        times_ms += [known.record.created_at_ms, known.record.released_at_ms]
    return max(times_ms)
