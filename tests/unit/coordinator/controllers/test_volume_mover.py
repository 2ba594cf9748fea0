"""A leader that moves volumes: it tries again what may work then, and gives an order up with its reason."""

import pytest

from cloudless.coordinator.api.volumes.volumes import VolumeHandlers
from cloudless.coordinator.controllers.volume_mover import ATTEMPTS_MAX, VolumeMover
from cloudless.errors import AgentUnreachable, Conflict
from cloudless.rpc.v1 import volume_pb2 as pb
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.api.rollouts_fixtures import TERM, serving
from tests.unit.coordinator.api.volumes_fixtures import NAME, Sizes, begin
from tests.unit.coordinator.leading import CLOCK


class Copier:
    """Fails in the same way each time."""

    def __init__(self, error):
        self.error = error
        self.tries = 0

    async def copy(self, transfer, on_copied):
        self.tries += 1
        on_copied(transfer.move.size_bytes // 2)
        raise self.error


@virtually
@pytest.mark.parametrize(
    ("error", "tries"),
    [(AgentUnreachable("lost"), ATTEMPTS_MAX), (Conflict("the disk is full"), 1), (RuntimeError("a bug"), 1)],
)
async def test_what_cannot_be_copied_stays_with_its_task_where_it_was(error, tries):
    async with serving() as made:
        await begin(made)
        volumes, copier = VolumeHandlers(made.rollouts._access, Sizes()), Copier(error)
        home = (await volumes.GetVolume(pb.GetVolumeRequest(name=NAME), None)).volume.node_id
        target = ({"n1", "n2"} - {home}).pop()
        async with running(VolumeMover(made.cluster.replica, copier, CLOCK).run(TERM, made.cluster.committer)):
            await volumes.MoveVolume(pb.MoveVolumeRequest(name=NAME, node_id=target), None)
            await eventually(lambda: copier.tries)
            await eventually(lambda: list(made.cluster.wanted().values()) == [home], within_s=200.0)
        found = (await volumes.GetVolume(pb.GetVolumeRequest(name=NAME), None)).volume
        assert str(error) in found.move.fault
        assert (found.node_id, copier.tries) == (home, tries)
