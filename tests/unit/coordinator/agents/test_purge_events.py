"""An early purge of a deleted volume is recorded exactly once, without the leader's controllers."""

from cloudless.coordinator.agents.admission import AgentAdmission
from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.volume_purge_events import PurgeEvents
from cloudless.core.model import HeldVolume, Severity, TrashedVolume
from tests.harness.builders import build_node
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK, leading


def build_info(purged, retained=0):
    trash = [
        TrashedVolume(
            volume=HeldVolume(id=f"v{number}", namespace="shop", name=f"rows-{number}"),
            purge_reason="the disk was full" if number < purged else "",
        )
        for number in range(purged + retained)
    ]
    return build_node("n1", trash=tuple(trash))


@virtually
async def test_each_purge_is_recorded_with_the_report_of_its_node():
    async with leading() as cluster:
        admission = AgentAdmission(
            cluster.replica,
            cluster.committer,
            HeartbeatTable(CLOCK),
            CLOCK,
            max_concurrent=1,
            min_period_s=1.0,
            require_capacity=lambda: None,
            purge_events=PurgeEvents("c1", CLOCK),
        )
        for purged, retained in ((0, 2), (1, 1), (1, 2), (100, 0), (100, 0)):
            await admission.enroll(build_info(purged, retained))
            await CLOCK.sleep(1)
            events = list(cluster.replica.machine.events.values())
            assert sorted(event.subject for event in events) == sorted(f"volume/shop/rows-{n}" for n in range(purged))
        assert {(event.kind, event.severity, event.message) for event in events} == {
            (
                "VolumePurged",
                Severity.WARNING,
                "node n1 purged the deleted volume before its retention period ended, because the disk was full",
            )
        }
