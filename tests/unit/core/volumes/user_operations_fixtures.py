"""The setup that `test_user_operations` shares with other test modules."""

from cloudless.core.model import HeldVolume
from cloudless.core.volumes.status import list_volumes
from tests.unit.core.orchestration.volumes_fixtures import DataStage

NAME = "web.data.0"
PLACE = ("default", NAME)


def idle():
    """Return a stage whose volume no task uses, reported by its node."""
    stage = DataStage.holding()
    stage.cluster.update_workload(replicas=0)
    stage.go_on()
    volume = stage.volume()
    stage.hold(volume.node_id, HeldVolume(id=volume.id, namespace="default", name=NAME))
    return stage, volume


def states(stage):
    return [(one.state, one.node_id) for one in list_volumes(stage.cluster.machine)]


def carry_out(stage, change):
    assert not stage.cluster.commit([change])
