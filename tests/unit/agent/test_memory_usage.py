"""The agent reports lasting changes of the host's memory use, but no fluctuations."""

import pytest

from cloudless.adapters.host.memory_stats import HostMemory
from cloudless.agent.state.memory_usage import MemoryUsage


@pytest.mark.parametrize(
    ("measured", "reported"),
    [([1] * 20, [5]), ([22, 23] * 20, [20]), ([20, 80, 80] * 20, [20]), ([20] + [61] * 5 + [29] * 5, [20, 60, 30])],
)
def test_only_lasting_changes_are_reported(measured, reported):
    usage = MemoryUsage()
    samples = enumerate(HostMemory(100, 100 - percent) for percent in measured)
    assert [usage.percent for index, memory in samples if usage.update(memory, 2.0 * index)] == reported
