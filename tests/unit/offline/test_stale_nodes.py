"""Node records from a backup are marked as stale, so a volume that an agent created later is not recreated."""

from cloudless.core import keys
from cloudless.core.model import BackupRepository, NodeStatus, Reachability, VolumeMove, VolumeRecord
from cloudless.offline.member_rebuild import invalidate_outdated_records
from cloudless.ports import Put, Txn
from cloudless.rpc.codec import decode_record, encode_record
from tests.harness.builders import build_node
from tests.harness.memory_store import MemoryStore


async def test_nodes_are_marked_whatever_they_could_then_and_nothing_else_is_changed():
    store = MemoryStore(lambda: 0.0)
    records = {
        keys.node_info("new"): build_node("new"),
        keys.node_info("old"): build_node("old", capabilities=("mounts",)),
        keys.node_status("new"): NodeStatus(reachability=Reachability.REACHABLE),
    }
    held = {key: encode_record(record) for key, record in records.items()} | {keys.node_info("odd"): b"?"}
    await store.txn(Txn(then=tuple(Put(key, value) for key, value in held.items())), timeout_s=1.0)
    await invalidate_outdated_records(store)
    found = {kv.key: kv.value for kv in (await store.read_page(keys.NODES)).kvs}
    marked = {keys.node_info("new"), keys.node_info("old")}
    assert {key for key, value in found.items() if value != held[key]} == marked
    assert all(decode_record(keys.parse(key), found[key]).stale for key in marked)


async def test_no_volume_is_moved_by_an_order_of_a_backup():
    store = MemoryStore(lambda: 0.0)
    move = VolumeMove(order="o", node_id="n2", agent_id="a2", id="copy")
    for name, record in {"moving": move, "still": None}.items():
        volume = VolumeRecord(namespace="default", name=name, id=name, node_id="n1", move=record)
        await store.txn(Txn(then=(Put(keys.volume("default", name), encode_record(volume)),)), timeout_s=1.0)
    await invalidate_outdated_records(store)
    found = {kv.key: decode_record(keys.parse(kv.key), kv.value) for kv in (await store.read_page(keys.VOLUMES)).kvs}
    assert "restored" in found[keys.volume("default", "moving")].move.fault
    assert found[keys.volume("default", "still")].move is None


async def test_a_restored_state_does_not_delete_a_backup_repository_again():
    store, key = MemoryStore(lambda: 0.0), keys.backup_repository("shop", "r1")
    fields = {"namespace": "shop", "id": "r1", "target": "offsite"}
    await store.txn(Txn(then=(Put(key, encode_record(BackupRepository(**fields, deleting=True))),)), timeout_s=1.0)
    await invalidate_outdated_records(store)
    (stored,) = (await store.read_page(keys.Kind.BACKUP_REPOSITORY.declaration.prefix)).kvs
    assert decode_record(keys.parse(key), stored.value) == BackupRepository(**fields)
