"""The error that a user sees when the coordinator cannot connect to an agent."""

from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.agent_channels import connect_to_task_agent
from cloudless.core.model import Resources
from cloudless.core.tasks.node_features import BE_REACHED
from cloudless.errors import AgentUnreachable
from tests.harness.builders import TestCluster, build_workload
from tests.harness.virtual_time import virtually
from tests.unit.core.network.service_discovery.cluster import add_task


class Closed:
    """A channel to an address where nobody answers."""

    async def channel_ready(self):
        raise TimeoutError

    async def close(self):
        pass


@pytest.mark.parametrize(
    ("runs", "unable", "cure"),
    [
        (True, {BE_REACHED: "timed out"}, "firewall"),
        (True, {}, "may have just failed"),
        (False, {}, "the node is offline"),
    ],
)
@virtually
async def test_a_firewall_is_suggested_only_if_the_agent_has_reported_a_blocked_port(runs, unable, cure):
    cluster = TestCluster()
    cluster.add_node("n1", capacity=Resources(1000, 1024), address="box:8090", unable=unable)
    cluster.add_workload(build_workload())
    add_task(cluster, "web-1", "n1")
    cluster.set_reachable("n1", runs)
    dialler = SimpleNamespace(open=lambda address, name: Closed())
    with pytest.raises(AgentUnreachable, match="n1 does not respond at box:8090") as refused:
        async with connect_to_task_agent(cluster.machine, cluster.machine.tasks["web-1"], dialler):
            pass
    assert cure in refused.value.hint
