"""Schedule volume directories for deletion on their nodes, and dismiss the copies that remain.

Agents never delete a volume directory that is not on these lists.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import NodeSpec, VolumeRecord
from cloudless.core.model.storage.volume import TrashedHostnames
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.volume_lookup import find_copies


def schedule_deletion(
    view: View, nodes_by_volume: Mapping[str, str], change: Change, *, retain: bool = False
) -> Change:
    """Return a copy of the etcd transaction `change` with additional writes that make nodes delete the given
    volumes.

    `nodes_by_volume` maps volume IDs to node IDs. The volumes are purged, or moved to the trash if `retain` is true.
    IDs that an agent has already processed are dropped from the lists. The lists of an unreachable node are kept,
    because the node may have volumes that it has not reported.
    """
    puts, preconditions = {put.key: put for put in change.puts}, [*change.preconditions]
    for node_id in sorted(set(nodes_by_volume.values()) & view.nodes.keys()):
        node, key = view.nodes[node_id], keys.node_spec(node_id)
        pending = puts[key].record if key in puts else node.spec
        assert isinstance(pending, NodeSpec)
        live = {volume.id for volume in node.info.volumes} if node.info is not None else set()
        stored = live | {entry.volume.id for entry in node.info.trash} if node.info is not None else live
        to_purge = [id for id in pending.deleted_volumes if id in stored or not node.reachable]
        to_trash = [id for id in pending.trashed_volumes if id in live or not node.reachable]
        (to_trash if retain else to_purge).extend(
            id for id, owner_id in sorted(nodes_by_volume.items()) if owner_id == node_id
        )
        earlier = (entry for entry in pending.trashed_hostnames if entry.volume_id in stored or not node.reachable)
        hostnames = {entry.volume_id: entry for entry in (*earlier, *_list_hostnames(view, to_trash))}
        spec = replace(
            pending,
            deleted_volumes=tuple(dict.fromkeys(to_purge)),
            trashed_volumes=tuple(id for id in dict.fromkeys(to_trash) if id not in to_purge),
            trashed_hostnames=tuple(entry for id, entry in hostnames.items() if id not in to_purge),
        )
        puts[key] = PutRecord(key, spec)
        preconditions.append(Precondition(key, node.spec_revision))
    return replace(change, puts=tuple(puts.values()), preconditions=tuple(dict.fromkeys(preconditions)))


def dismiss_copies(view: View, namespace: str, name: str, change: Change) -> Change:
    """Extend the transaction that deletes a volume's record, so that its current copies do not block a new volume.

    The copies are listed by ID. A directory that is created later therefore still blocks the volume if its record is
    lost, as in a restore of the cluster state. IDs that a node no longer reports are dropped.
    """
    copies = find_copies(view, namespace, name)
    puts, preconditions = {put.key: put for put in change.puts}, [*change.preconditions]
    for node_id in sorted({copy.node_id for copy in copies}):
        node, key = view.nodes[node_id], keys.node_spec(node_id)
        spec = puts[key].record if key in puts else node.spec
        assert isinstance(spec, NodeSpec)
        dismissed = {*spec.dismissed_copies, *(copy.held.id for copy in copies)}
        dismissed -= {*spec.deleted_volumes, *spec.trashed_volumes}
        reported = node.info.volumes if node.info is not None else ()
        remaining = tuple(directory.id for directory in reported if directory.id in dismissed)
        puts[key] = PutRecord(key, replace(spec, dismissed_copies=remaining))
        preconditions.append(Precondition(key, node.spec_revision))
    return replace(change, puts=tuple(puts.values()), preconditions=tuple(dict.fromkeys(preconditions)))


def _list_hostnames(view: View, volume_ids: Collection[str]) -> Iterator[TrashedHostnames]:
    for (namespace, name), entry in sorted(view.entries_of(VolumeRecord).items()):
        record = entry.record
        if record.id in volume_ids and record.hostnames:
            yield TrashedHostnames(volume_id=record.id, volume=f"{namespace}/{name}", hostnames=record.hostnames)
