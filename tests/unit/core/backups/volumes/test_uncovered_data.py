"""The data that a backup policy does not cover."""

from cloudless.core.backups.volumes.policies import list_uncovered
from cloudless.core.model import HeldVolume
from tests.unit.core.monitoring.what_if.scenario import NOW_MS, with_database


def test_the_copies_of_a_volume_are_listed_once_with_their_ids():
    scenario = with_database()
    copies = tuple(HeldVolume(id=id, namespace="default", name="data") for id in ("v7", "v8"))
    scenario.add_node("h2", agent_id="disk-h2", volumes=copies)
    subjects = [data.subject for data in list_uncovered(scenario.machine, "default", "data", NOW_MS)]
    assert subjects[1:] == ["the copies v7 on node h2, v8 on node h2 of volume data"]
