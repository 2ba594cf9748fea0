"""A sidecar runs only in the namespaces of the running attempt of its owner."""

import asyncio
from dataclasses import replace

import pytest

from cloudless.core.model import (
    ContainerSettings,
    Desired,
    Probe,
    ProbeKind,
    RestartCondition,
    RestartPolicy,
    SidecarOf,
    TaskState,
)
from cloudless.core.tasks.state_machine_types import Probed, ProbePurpose
from tests.harness.virtual_time import eventually, virtually
from tests.unit.agent.probes_fixtures import build_task
from tests.unit.agent.writer_guard_fixtures import LONG_S, Executor, open_node

NEVER = RestartPolicy(condition=RestartCondition.NEVER)


@pytest.fixture
def joined(monkeypatch):
    """The owner in each start request of a sidecar."""
    owners, start = [], Executor.start

    async def record_start(self, request):
        owners.extend([request.owner] if request.owner else [])
        return await start(self, request)

    monkeypatch.setattr(Executor, "start", record_start)
    return owners


def assign_sidecar(node, when_ready=False, **spec):
    container = ContainerSettings(sidecar_of=SidecarOf(workload="vpn", network=True, when_ready=when_ready))
    node.runner.assign(replace(build_task("client", container=container, **spec), owner_task_id="vpn"))


async def start_pair(node, **spec):
    node.runner.assign(build_task("vpn", restart_policy=RestartPolicy(backoff_s=30.0)))
    assign_sidecar(node, **spec)
    node.runner.unassign_others({"vpn", "client"})
    await eventually(lambda: node.running == {"vpn", "client"})


@virtually
async def test_a_sidecar_does_not_start_without_its_owner(joined):
    async with open_node() as node:
        assign_sidecar(node)
        await asyncio.sleep(LONG_S)
        assert not node.started
        assert node.message("client") == "waiting for the sidecar's owner, task vpn, to run"
        node.runner.assign(build_task("vpn"))
        await eventually(lambda: "client" in node.running)
        assert (joined, node.runner.tasks["client"].restarts) == ([("vpn", 1)], 0)


@virtually
async def test_a_sidecar_can_wait_until_its_owner_is_ready():
    async with open_node() as node:
        probe = Probe(kind=ProbeKind.EXEC, command=("exit", "0"), initial_delay_s=10 * LONG_S)
        node.runner.assign(build_task("vpn", readiness_probe=probe))
        assign_sidecar(node, when_ready=True)
        await asyncio.sleep(LONG_S)
        assert node.started == {"vpn"}
        node.runner.post_event("vpn", Probed(1, ProbePurpose.READINESS, True))
        await eventually(lambda: "client" in node.running)


@pytest.mark.parametrize("is_agent_down", [False, True])
@virtually
async def test_a_sidecar_joins_the_next_attempt_of_its_owner(joined, is_agent_down):
    async with open_node() as node:
        await start_pair(node)
        if is_agent_down:
            node.leave()
        node.machine.end("vpn", 1, exit_code=1)
        if is_agent_down:
            await node.boot()
        await eventually(lambda: not node.running)
        assert node.message("client") == "interrupted because the sidecar's owner, task vpn, stopped"
        await asyncio.sleep(LONG_S)
        assert node.running == {"vpn", "client"}
        assert (joined, node.runner.tasks["client"].restarts) == ([("vpn", 1), ("vpn", 2)], 0)


@virtually
async def test_a_restart_of_the_agent_leaves_a_sidecar_running(joined):
    async with open_node() as node:
        await start_pair(node)
        node.leave()
        await node.boot()
        await asyncio.sleep(LONG_S)
        assert (node.running, joined) == ({"vpn", "client"}, [("vpn", 1)])


@virtually
async def test_a_sidecar_that_is_never_restarted_fails_when_its_owner_restarts(joined):
    async with open_node() as node:
        await start_pair(node, restart_policy=NEVER)
        node.machine.end("vpn", 1, exit_code=1)
        await asyncio.sleep(LONG_S)
        assert (node.runner.tasks["client"].state, joined) == (TaskState.FAILED, [("vpn", 1)])
        assert node.message("client").endswith("task vpn, stopped; the restart policy does not allow a restart")


@virtually
async def test_a_sidecar_stops_before_its_owner_and_waits_to_be_replaced():
    async with open_node() as node:
        await start_pair(node, restart_policy=NEVER, command=("stubborn",))
        node.runner.assign(replace(node.runner.tasks["vpn"].desired, desired=Desired.STOPPED))
        await asyncio.sleep(LONG_S)
        sidecar, owner = (node.machine.attempts[task_id, 1].instance for task_id in ("client", "vpn"))
        assert 0 < sidecar.finished_at_ms <= owner.finished_at_ms
        assert node.runner.tasks["client"].state is TaskState.BACKOFF
        await node.stop("client")


@virtually
async def test_a_killed_owner_does_not_wait_for_the_grace_period_of_its_sidecar():
    async with open_node() as node:
        await start_pair(node, command=("stubborn",), stop_grace_s=10 * LONG_S)
        node.runner.stopper.set_timeout(node.runner.tasks["vpn"], 0)
        node.runner.assign(replace(node.runner.tasks["vpn"].desired, desired=Desired.STOPPED))
        await asyncio.sleep(LONG_S)
        assert node.runner.tasks["vpn"].state is TaskState.STOPPED
