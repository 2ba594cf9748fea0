"""A failover waits for the replay of the received log, and promotes the standby even if the replay fails."""

from dataclasses import replace

import pytest

from cloudless.core.backups.volumes.catalog import plan_repository_update
from cloudless.core.backups.wal.failover import ReplayResult
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import protected_cluster
from tests.unit.core.backups.restores.restores import build_repository


@pytest.mark.extended
@pytest.mark.parametrize("error", ["", "the log is damaged"])
@virtually
async def test_a_new_leader_finishes_the_replay_and_reports_the_time_of_the_data(error):
    async with protected_cluster(level="0.13") as cluster:
        stream, calls = WalStream(id="s1", volume_id=cluster.volume.id, node_id="n3"), []
        repository = replace(build_repository(cluster.volume), wal=WalArchive(streams=(stream,)))
        await cluster.commit(plan_repository_update(cluster.view, [repository], "start streaming"))
        await cluster.set_online("n1", False)
        captured_at_ms = cluster.standby.captured_at_ms

        async def clone_and_replay(disk, volume_id, snapshot_id, directory, stream):
            calls.append(stream.id)
            await CLOCK.sleep(10)
            await cluster.pools.clone(disk, volume_id, snapshot_id, directory)
            return ReplayResult(0 if error else captured_at_ms + 700, error)

        cluster.pools.clone_and_replay = clone_and_replay
        await eventually(lambda: calls, within_s=60)
        await cluster.transfer_leadership()
        await cluster.wait_for_task("n3", within_s=60)
        assert calls == ["s1", "s1"]
        assert cluster.volume.failovers[0].captured_at_ms == captured_at_ms + (0 if error else 700)
        (event,) = (event for event in cluster.view.events.values() if event.kind == "VolumeFailedOver")
        assert ("damaged" in event.message) == bool(error)
