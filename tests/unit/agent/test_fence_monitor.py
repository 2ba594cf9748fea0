"""A task with a volume fence runs only while its node has a lease, and resumes when the lease is renewed."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cloudless.agent.coordinators.assignments import AssignmentGate
from cloudless.agent.coordinators.fence_lease_file import FenceLeaseFile
from cloudless.agent.coordinators.fence_monitor import FenceMonitor
from cloudless.agent.network.component_interface import NetworkParts
from cloudless.agent.state.journal import AgentState
from cloudless.core.model import Desired, RestartCondition, RestartPolicy, TaskState, VolumeFence
from tests.harness.fake_executor import FakeMachine
from tests.harness.virtual_time import running, virtually
from tests.unit.agent.host_shutdown_fixtures import CLOCK, Agent, build_task, no_threads  # noqa: F401

FENCE = VolumeFence(stop_after_s=15, stop_grace_s=5)
NEVER = RestartPolicy(condition=RestartCondition.NEVER)
DB = replace(build_task("db", ports=(), command=("stubborn",), restart_policy=NEVER, stop_grace_s=600), fence=FENCE)


class SlowJournal:
    def __init__(self):
        self.tasks, self.head, self.is_full = {}, AgentState(), False

    async def save(self, task):
        await CLOCK.sleep(0.1)
        if self.is_full:
            raise OSError("no space left")
        self.tasks[task.id] = task

    async def save_head(self, head):
        self.head = head


class FencedAgent(Agent):
    def __init__(self, directory, machine, journal, boot_id):
        super().__init__(directory, machine, journal)
        gate = self.gate = AssignmentGate(journal.head, journal, "n1")
        self.lease_file = FenceLeaseFile(directory / "run" / "key")
        self.fences = FenceMonitor(gate, self.runner, CLOCK, boot_id, self._send_deadlines, self.lease_file)
        self.runner.fences = self.fences
        self.deadlines, self.has_watchdog = [], True

    async def _send_deadlines(self, deadlines):
        if not self.has_watchdog:
            raise OSError("too many processes")
        await CLOCK.sleep(0.01)
        self.deadlines = deadlines

    def assign(self, task, revision=1):
        self.runner.assign(task)
        self.runner.unassign_others({task.id})
        self.fences.record_assignments(revision)

    def end_if_overdue(self):
        """Act as the watchdog, for a task that exits with code 0 when it receives its stop signal."""
        if any(CLOCK.monotonic_s() >= deadline.stop_at_s for deadline in self.deadlines):
            self.machine.end("db", 1, exit_code=0)

    async def stay_in_contact(self, seconds, revision=1):
        for _ in range(seconds):
            self.fences.record_reachable(CLOCK.monotonic_s(), revision)
            await CLOCK.sleep(1)

    @property
    def state(self):
        return self.report("db").state


@asynccontextmanager
async def run_agent(directory, task=DB, previous=None, boot_id="boot-1"):
    machine, journal = (previous.machine, previous.journal) if previous else (FakeMachine(CLOCK), SlowJournal())
    agent = FencedAgent(directory, machine, journal, boot_id)
    await agent.network.load(NetworkParts())
    await agent.runner.recover(list(journal.tasks.values()), incarnation=1)
    async with running(agent.fences.run(lambda: None)), running(agent.runner.run()):
        try:
            if previous is None:
                agent.assign(task)
                await agent.stay_in_contact(5)
                assert agent.state is TaskState.RUNNING
            yield agent
        finally:
            agent.runner.detach()


@pytest.mark.parametrize(("run", "expected"), [(0, TaskState.RUNNING), (1, TaskState.FAILED)])
@virtually
async def test_a_task_is_killed_at_the_deadline_and_resumes_unless_it_is_a_run(tmp_path, run, expected):
    async with run_agent(tmp_path, replace(DB, run=run)) as agent:
        await CLOCK.sleep(13.9)
        assert not agent.executor.signaled_s
        await CLOCK.sleep(5.3)
        assert agent.state is TaskState.BACKOFF
        await CLOCK.sleep(600)
        assert agent.machine.starts == 1
        await agent.stay_in_contact(3)
        assert (agent.state, agent.report("db").restarts) == (expected, 0)


@virtually
async def test_a_node_that_returns_after_a_failover_never_restarts_the_task(tmp_path):
    async with run_agent(tmp_path) as agent:
        await CLOCK.sleep(30)
        await agent.stay_in_contact(10, revision=9)
        agent.assign(replace(DB, desired=Desired.STOPPED), revision=9)
        await agent.stay_in_contact(3, revision=9)
        assert (agent.state, agent.machine.starts, agent.deadlines) == (TaskState.STOPPED, 1, [])


@virtually
async def test_the_fence_shortens_a_stop_that_is_in_progress(tmp_path):
    async with run_agent(tmp_path) as agent:
        agent.assign(replace(DB, desired=Desired.STOPPED))
        await CLOCK.sleep(20)
        assert agent.state is TaskState.STOPPED


@virtually
async def test_a_renewal_does_not_extend_the_deadline_of_an_expired_attempt(tmp_path):
    async with run_agent(tmp_path) as agent:
        agent.executor.hung = True
        await CLOCK.sleep(16)
        expired = agent.deadlines
        await agent.stay_in_contact(10)
        assert agent.deadlines == expired


@pytest.mark.parametrize("has_tmpfs", [True, False])
@virtually
async def test_a_short_restart_of_the_agent_stops_nothing(tmp_path, has_tmpfs):
    if not has_tmpfs:
        (tmp_path / "run").touch()
    async with run_agent(tmp_path) as first:
        await first.stay_in_contact(60)
        assert bool(first.journal.head.fence_lease.boot_id) is not has_tmpfs
    async with run_agent(tmp_path, previous=first) as agent:
        await CLOCK.sleep(10)
        agent.assign(DB)
        await agent.stay_in_contact(30)
        assert not agent.executor.signaled_s


@pytest.mark.parametrize(("boot_id", "downtime_s"), [("boot-2", 1), ("boot-1", 30)])
@virtually
async def test_after_a_reboot_or_a_stop_by_the_watchdog_the_task_waits_for_a_lease(tmp_path, boot_id, downtime_s):
    async with run_agent(tmp_path) as first:
        pass
    await CLOCK.sleep(downtime_s)
    first.machine.end("db", 1, exit_code=0)
    async with run_agent(tmp_path, previous=first, boot_id=boot_id) as agent:
        await CLOCK.sleep(600)
        assert (agent.state, agent.machine.starts) == (TaskState.BACKOFF, 1)
        agent.assign(DB)
        await agent.stay_in_contact(3)
        assert agent.state is TaskState.RUNNING


@pytest.mark.parametrize("fault", ["journal", "watchdog"])
@virtually
async def test_a_new_fence_is_acknowledged_only_when_it_survives_a_crash_of_the_agent(tmp_path, fault):
    async with run_agent(tmp_path, replace(DB, fence=None)) as agent:
        agent.journal.is_full, agent.has_watchdog = fault == "journal", fault != "watchdog"
        agent.assign(DB)
        await agent.stay_in_contact(3)
        assert agent.report("db").fence is None
        agent.journal.is_full, agent.has_watchdog = False, True
        await agent.stay_in_contact(30)
        assert (agent.report("db").fence, agent.machine.starts) == (FENCE, 1)


@virtually
async def test_a_task_whose_fence_was_removed_needs_no_lease(tmp_path):
    async with run_agent(tmp_path) as agent:
        agent.assign(replace(DB, fence=None))
        await CLOCK.sleep(60)
        assert (agent.state, agent.deadlines) == (TaskState.RUNNING, [])


@virtually
async def test_a_start_that_outlasts_the_lease_is_postponed_even_for_a_run(tmp_path):
    async with run_agent(tmp_path) as agent:
        pulled = asyncio.Event()
        agent.executor.prepare = lambda request: pulled.wait()
        agent.runner.assign(replace(DB, id="migration", run=1))
        await CLOCK.sleep(30)
        pulled.set()
        await CLOCK.sleep(30)
        assert agent.machine.starts == 1
        await agent.stay_in_contact(3)
        assert agent.report("migration").state is TaskState.RUNNING


@virtually
async def test_adding_a_fence_does_not_stop_a_task_whose_node_has_no_lease_yet(tmp_path):
    async with run_agent(tmp_path, replace(DB, fence=None)) as agent:
        await CLOCK.sleep(60)
        agent.assign(DB)
        await CLOCK.sleep(3)
        assert agent.report("db").fence is None
        await agent.stay_in_contact(3)
        assert (agent.report("db").fence, agent.executor.signaled_s) == (FENCE, {})


@virtually
async def test_after_a_reboot_a_protected_task_without_a_fence_waits_for_its_assignment(tmp_path):
    always = RestartPolicy(condition=RestartCondition.ALWAYS)
    task = replace(build_task("db", ports=(), restart_policy=always), protected_volume_ids=("v1",))
    async with run_agent(tmp_path, task) as first:
        pass
    first.machine.end("db", 1, signal_number=9)
    async with run_agent(tmp_path, previous=first, boot_id="boot-2") as agent:
        await CLOCK.sleep(600)
        assert agent.machine.starts == 1
        agent.assign(task)
        await CLOCK.sleep(3)
        assert agent.state is TaskState.RUNNING


@virtually
async def test_a_fence_that_is_removed_before_it_was_journaled_stays_removed(tmp_path):
    unfenced = replace(DB, fence=None)
    async with run_agent(tmp_path, unfenced) as agent:
        agent.assign(DB)
        agent.assign(unfenced)
        await CLOCK.sleep(60)
        assert (agent.state, agent.runner.tasks["db"].desired.fence) == (TaskState.RUNNING, None)


@pytest.mark.parametrize("fault", ["journal", "watchdog"])
@virtually
async def test_a_saved_lease_does_not_hide_a_stop_by_the_watchdog_from_the_next_agent(tmp_path, fault):
    async with run_agent(tmp_path) as first:
        if fault == "journal":
            first.journal.is_full = first.executor.hung = True
            await CLOCK.sleep(16)
        else:
            first.has_watchdog = False
        await first.stay_in_contact(10)
    await CLOCK.sleep(6)
    first.end_if_overdue()
    first.journal.is_full = False
    async with run_agent(tmp_path, previous=first) as agent:
        agent.assign(DB)
        await agent.stay_in_contact(3)
        assert (agent.state, agent.machine.starts) == (TaskState.RUNNING, 2)


@virtually
async def test_a_crash_just_after_the_removal_of_a_fence_leaves_no_deadline_in_the_watchdog(tmp_path):
    async with run_agent(tmp_path) as agent:
        await CLOCK.sleep(0.15)
        agent.assign(replace(DB, fence=None))
        while agent.journal.tasks["db"].desired.fence:
            await CLOCK.sleep(0.01)
    assert agent.deadlines == []


@pytest.mark.parametrize(
    ("task", "expected"),
    [
        (DB, TaskState.RUNNING),
        (replace(DB, run=1), TaskState.FAILED),
        (replace(DB, fence=None, spec=replace(DB.spec, stop_after_s=60)), TaskState.FAILED),
        (replace(DB, fence=None), TaskState.COMPLETED),
    ],
)
@virtually
async def test_without_a_journal_entry_an_exit_that_a_watchdog_could_have_caused_is_no_success(
    tmp_path, task, expected
):
    async with run_agent(tmp_path, task) as first:
        pass
    first.machine.end("db", 1, exit_code=0)
    first.journal.tasks.clear()
    async with run_agent(tmp_path, previous=first) as agent:
        agent.assign(task)
        await agent.stay_in_contact(3)
        assert agent.state is expected
        assert ("journal entry was lost" in agent.report("db").message) == (expected is TaskState.FAILED)


@virtually
async def test_a_restart_of_the_agent_just_after_a_fence_was_added_stops_nothing(tmp_path):
    async with run_agent(tmp_path, replace(DB, fence=None)) as first:
        await first.stay_in_contact(60)
        first.assign(DB)
        await CLOCK.sleep(0.15)
    async with run_agent(tmp_path, previous=first) as agent:
        agent.assign(DB)
        await agent.stay_in_contact(10)
        assert (agent.state, agent.machine.starts) == (TaskState.RUNNING, 1)
