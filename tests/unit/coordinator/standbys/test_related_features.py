"""Failovers work together with placement groups, image volumes, backups and disaster recovery."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.backups.recovery.state_rewrite import StateRewrite, rewrite_record
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.model import BackupRepository, ExecutorKind, HeldVolume, VolumeRecord
from cloudless.core.standbys.standby_records import is_failing_over
from cloudless.core.tasks.node_features import PROTECT_VOLUMES
from cloudless.core.volumes.names import IMAGE_VOLUME
from cloudless.core.volumes.recovery_state import is_lost_node
from tests.harness.builders import build_node
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys import protected_cluster as harness
from tests.unit.coordinator.standbys.failover_fixtures import plan
from tests.unit.coordinator.standbys.protected_cluster import AUTO, NAME, protected_cluster


@virtually
async def test_a_placement_group_fails_over_with_its_image_volume_and_its_stateless_member():
    async with protected_cluster(placement={"group": "shop"}) as cluster:
        store, web = cluster.cluster, cluster.view.workloads["default", "web"].record
        image = {"namespace": "default", "name": f"cache.{IMAGE_VOLUME}.0", "id": "image"}
        cluster.pools.directories["n1"]["image"] = HeldVolume(**image, pooled=True)
        await store.put(keys.volume("default", image["name"]), VolumeRecord(**image, node_id="n1", agent_id="disk-n1"))
        await CLOCK.sleep(1)
        spec = replace(web.spec, volumes=(), executor=ExecutorKind.DOCKER, image="redis")
        await store.add_workload(replace(web, name="cache", uid="cache", labels={PROJECT_LABEL: "default"}, spec=spec))
        await store.add_workload(replace(web, name="app", uid="app", spec=spec))
        await CLOCK.sleep(15)
        await cluster.set_online("n1", False)
        await CLOCK.sleep(30)
        tasks = {task.desired.workload: task.desired for task in cluster.view.tasks.values() if task.wanted}
        assert {name: task.node_id for name, task in tasks.items()} == dict.fromkeys(("app", "cache", "web"), "n3")
        origins = cluster.pools.origins
        assert origins[tasks["cache"].volume_ids[IMAGE_VOLUME]] == origins[cluster.volume.id]


@virtually
async def test_backups_follow_a_failover():
    async with protected_cluster() as cluster:
        backups = BackupRepository(namespace="default", id="a1", target="s3", volume=NAME, volume_id=cluster.volume.id)
        await cluster.cluster.put(keys.backup_repository("default", backups.id), backups)
        await cluster.set_online("n1", False)
        await cluster.wait_for_task("n3")
        (entry,) = cluster.view.entries_of(BackupRepository).values()
        assert entry.record.volume_id == cluster.volume.id


@virtually
async def test_a_user_fails_over_from_a_broken_pool_after_the_task_has_exited(monkeypatch):
    def build_broken_node(node_id):
        info = build_node(node_id)
        capabilities = tuple(name for name in info.capabilities if (node_id, name) != ("n1", PROTECT_VOLUMES))
        return replace(info, capabilities=capabilities)

    async with protected_cluster() as cluster:
        monkeypatch.setattr(harness, "build_node", build_broken_node)
        await CLOCK.sleep(30)
        cluster.pools.offline.add("n1")  # The node stays reachable, but does not report the task's exit.
        await cluster.commit(plan(cluster).change)
        await CLOCK.sleep(30)
        assert (cluster.volume.node_id, cluster.cluster.wanted()) == ("n1", {})
        cluster.pools.offline.clear()
        await cluster.wait_for_task("n3")


@virtually
async def test_disaster_recovery_keeps_the_protection_but_not_the_standby_or_its_promotion():
    rewrite = StateRewrite(target="s3", saved_at_ms=0, node_ids=("n1",), free_ports=False)
    async with protected_cluster() as cluster:
        await cluster.set_online("n1", False)
        await eventually(lambda: is_failing_over(cluster.volume), within_s=30)
        volume = rewrite_record(rewrite, keys.parse(keys.volume("default", NAME)), cluster.volume)
        assert (volume.protection, volume.switch, is_lost_node(volume.node_id)) == (AUTO, None, True)
        assert rewrite_record(rewrite, keys.parse(keys.volume_standby("default", NAME)), cluster.standby) is None
