"""The setup that `test_recovered_state` shares with other test modules."""

from dataclasses import replace

from cloudless.core import keys, model
from cloudless.core.backups.recovery.state_rewrite import StateRewrite, rewrite_record
from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.state import StoredEntry
from tests.unit.core.orchestration.rollouts import CAPACITY


def recover(stage, node_id="n0", **flags):
    """Rewrite the state as a recovery does, and add one new host."""
    cluster = stage.cluster
    cluster.put(keys.CLUSTER, model.ClusterRecord(id="c", feature_level="0.14"))
    rewrite = StateRewrite(target="offsite", saved_at_ms=1, node_ids=(node_id,), free_ports=False)
    records = {event.key: event.record for event in cluster.history if isinstance(event, StoredEntry)}
    for key in list(cluster.created):
        if (record := rewrite_record(rewrite, keys.parse(key), records[key])) is None:
            cluster.delete(key)
        else:
            cluster.put(key, record)
    cluster.add_node(node_id, capacity=CAPACITY, agent_id="new-disk")
    set_flags(stage, **flags)
    return stage


def set_flags(stage, **flags):
    stage.cluster.put(keys.CLUSTER, replace(stage.cluster.machine.cluster, **flags))


def count_new_tasks(stage, node_id="n0"):
    stage.plan()
    return len(stage.cluster.machine.tasks_on(node_id))


def add_backups(stage, *snapshots, **fields):
    stage.cluster.put(keys.backup_target("offsite"), model.BackupTargetRecord(name="offsite", url="/backups"))
    defaults = {"id": "r1", "target": "offsite", "volume": "web.data.0", "volume_id": stage.volume().id}
    repository = model.BackupRepository(namespace="default", snapshots=snapshots, **defaults | fields)
    stage.cluster.put(repository_key(repository), repository)


def build_snapshot(time_ms, **fields):
    return model.VolumeSnapshot(id=f"s{time_ms}", captured_at_ms=time_ms, **fields)
