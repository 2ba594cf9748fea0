"""A new workload's name is compared with the aliases of others without a look at those that have none."""

from cloudless.core import keys
from cloudless.core.model import ServiceSpec
from cloudless.core.state import Removed, StateMachine
from cloudless.core.state.snapshot import StateSnapshot
from tests.harness.builders import build_stored, build_workload

KEY = keys.workload("default", "web")
PLAIN = build_workload("web")
ALIASED = build_workload("web", service=ServiceSpec(aliases=("www",)))


def test_a_workload_is_listed_for_as_long_as_it_has_aliases() -> None:
    machine = StateMachine()
    for revision, record in enumerate((PLAIN, ALIASED, PLAIN, ALIASED), 1):
        machine.apply(revision, [build_stored(KEY, record, revision)])
        assert machine.aliased == StateSnapshot(machine).aliased == (machine.workloads if record is ALIASED else {})
    machine.apply(5, [Removed(KEY, 5)])
    assert not machine.aliased
