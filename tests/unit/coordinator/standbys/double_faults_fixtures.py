"""The setup that `test_double_faults` shares with other test modules."""

from dataclasses import replace

from cloudless.coordinator.standbys.storage_interface import PoolSnapshot
from cloudless.core.model import SwitchKind, VolumeSwitch
from cloudless.core.standbys.snapshot_ids import build_snapshot_id
from cloudless.core.standbys.switch_records import start_switch
from tests.harness.virtual_time import eventually


async def revert(cluster):
    undo = PoolSnapshot(volume_id=cluster.volume.id, id=build_snapshot_id(1, 0, "undo"), undo=True)
    cluster.pools.snapshots["n1"][undo.volume_id, undo.id] = undo
    request = VolumeSwitch(order="order", kind=SwitchKind.REVERT, node_id="n1", agent_id=cluster.volume.agent_id)
    await cluster.commit(start_switch(cluster.view, cluster.group, replace(request, snapshot_id=undo.id)))
    await eventually(lambda: cluster.volume.id != undo.volume_id)
