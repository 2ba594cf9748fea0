"""When its host shuts down, an agent takes its tasks out of service, stops them in order, and resumes them later."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cloudless.agent.host_shutdown import LOAD_BALANCER_WAIT_S, REPLACEMENT_WAIT_S, STANDBY_WAIT_S
from cloudless.agent.network.component_interface import NetworkParts
from cloudless.agent.network.proxy.request_tracker import RequestTracker
from cloudless.core.model import Desired, RestartCondition, RestartPolicy, TaskState
from cloudless.core.network.service_map import MappedPort, MappedService, ServiceMap
from cloudless.core.network.shutdown_order import is_frontend
from cloudless.core.tasks.disconnect_timeout import find_overdue
from cloudless.core.tasks.state_machine import accept
from cloudless.core.tasks.state_transitions import is_final
from tests.harness.fake_executor import FakeMachine
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.agent.host_shutdown_fixtures import (
    CLOCK,
    Agent,
    build_task,
)
from tests.unit.agent.host_shutdown_fixtures import no_threads as no_threads
from tests.unit.service_records import PORTS


class MemoryJournal:
    def __init__(self):
        self.tasks = {}

    async def save(self, task):
        self.tasks[task.id] = task


@asynccontextmanager
async def booted(directory, previous=None, start_blocker="", proxy=None):
    agent = Agent(
        directory, *((previous.machine, previous.journal) if previous else (FakeMachine(CLOCK), MemoryJournal()))
    )
    agent.start_blocker = start_blocker
    await agent.network.load(NetworkParts(proxy_control=proxy))
    await agent.runner.recover(list(agent.journal.tasks.values()), incarnation=1)
    try:
        yield agent
    finally:
        agent.runner.detach()


def on_other_node(task):
    return replace(task, id=f"{task.id}-2", node_id="n2")


@virtually
async def test_a_task_is_signaled_only_after_it_has_left_all_maps_and_finished_its_requests(tmp_path):
    web, db = build_task("web"), build_task("db")
    others = [on_other_node(web), on_other_node(db)]
    async with booted(tmp_path) as agent:
        await agent.start(web, db)
        agent.send_map(web, db, *others)
        shutdown = asyncio.create_task(agent.shut_down())
        await eventually(lambda: not agent.report("web").ready, within_s=1)
        assert [condition.kind for condition in agent.conditions] == ["shutting-down"]
        agent.send_map(db, *others)
        agent.network.drain.set_propagated_revision(2, ["web"])
        await CLOCK.sleep(20)
        assert (agent.executor.signaled_s, agent.report("db").ready) == ({}, True), "the requests may need the database"
        agent.network.drain.set_propagated_revision(2)
        await eventually(lambda: list(agent.executor.signaled_s) == ["web"], within_s=0.2)
        await shutdown
    assert list(agent.executor.signaled_s) == ["web", "db"]
    assert (agent.conditions[-1].message, agent.conditions[-1].transient) == ("the host was shut down", False)


@virtually
async def test_a_task_gets_its_whole_grace_period_while_systemd_is_kept_waiting(tmp_path):
    async with booted(tmp_path) as agent:
        await agent.start(build_task("job", ports=(), command=("stubborn",), stop_grace_s=600))
        assert await agent.shut_down(reboot=True) == pytest.approx(600, abs=3)
        assert CLOCK.monotonic_s() - agent.progress_s[-1] < 3
    assert agent.machine.attempts["job", 1].instance.signal == 9
    assert [(condition.message, condition.transient) for condition in agent.conditions] == [
        ("the host is rebooting", True)
    ]


@pytest.mark.parametrize(
    ("replaced_after_s", "setting", "serves_s"),
    [
        (7, {}, 7),
        (3600, {}, REPLACEMENT_WAIT_S),
        (3600, {"nodes": ("n1",)}, 0),
        (3600, {"volume_ids": {"data": "v1"}}, 0),
        (3600, {"has_leader": False}, 0),
    ],
)
@virtually
async def test_the_last_task_of_a_service_serves_until_it_is_replaced(tmp_path, replaced_after_s, setting, serves_s):
    web = build_task("web")
    async with booted(tmp_path) as agent:
        await agent.start(web)
        agent.runner.assign(replace(web, volume_ids=setting.get("volume_ids", {})))
        agent.send_map(web, nodes=setting.get("nodes", ("n1", "n2")))
        await CLOCK.sleep(1)
        asyncio.get_running_loop().call_later(replaced_after_s, agent.send_map, web, on_other_node(web))
        async with running(agent.shut_down(has_leader=setting.get("has_leader", True))):
            assert await eventually(lambda: not agent.report("web").ready) == pytest.approx(serves_s, abs=0.5)


@pytest.mark.parametrize(("runtime_failed", "duration_s"), [(True, 7), (False, 30 + 10 + 5 + 2)])
@virtually
async def test_the_shutdown_ends_without_a_coordinator_and_with_docker_hung(tmp_path, runtime_failed, duration_s):
    web = build_task("web")
    async with booted(tmp_path) as agent:
        await agent.start(web)
        agent.send_map(web)
        agent.executor.hung = True
        assert await agent.shut_down(has_leader=False, runtime_failed=runtime_failed) == pytest.approx(
            duration_s, abs=1
        )
    agent.machine.end("web", 1, exit_code=255)  # the power goes off
    async with booted(tmp_path, agent) as agent:
        await eventually(lambda: agent.report("web").attempt == 2 and agent.report("web").state is TaskState.RUNNING)
    assert (agent.report("web").restarts, agent.report("web").retries) == (0, 0)


@pytest.mark.parametrize("condition", [RestartCondition.ALWAYS, RestartCondition.ON_FAILURE])
@pytest.mark.parametrize("exit_code", [0, 1])
@virtually
async def test_a_server_resumes_after_the_boot_without_a_failure(tmp_path, condition, exit_code):
    policy = RestartPolicy(condition=condition, max_retries=1)
    async with booted(tmp_path) as agent:
        await agent.start(build_task("db", command=("stubborn",), restart_policy=policy))
        asyncio.get_running_loop().call_later(3, lambda: agent.machine.end("db", 1, exit_code=exit_code))
        await agent.shut_down()
        await CLOCK.sleep(100)
    report = agent.report("db")
    assert (report.state, report.exit_code, agent.machine.starts) == (TaskState.BACKOFF, -1, 1)
    assert report.message == "interrupted by a shutdown of the host"
    async with booted(tmp_path, agent, start_blocker="waiting for a coordinator") as agent:
        await CLOCK.sleep(30)
        agent.start_blocker = ""
        await eventually(lambda: agent.report("db").state is TaskState.RUNNING)
    report = agent.report("db")
    assert (report.attempt, report.restarts, report.retries, report.ready, report.message) == (2, 0, 0, True, "")


@pytest.mark.parametrize("ports", [(), PORTS])
@pytest.mark.parametrize("ending", ["exit code 0", "killed", "power off"])
@virtually
async def test_a_task_that_is_never_restarted_does_not_run_again_after_the_boot(tmp_path, ports, ending):
    policy = RestartPolicy(condition=RestartCondition.NEVER)
    job = build_task("job", ports=ports, command=("stubborn",), restart_policy=policy)
    async with booted(tmp_path) as agent:
        await agent.start(job)
        agent.executor.hung = ending == "power off"
        if ending == "exit code 0":
            asyncio.get_running_loop().call_later(3, agent.machine.end, "job", 1)
        await agent.shut_down()
    assert not is_final(agent.report("job").state), "the leader does not replace a task that has finished"
    if ending == "power off":
        agent.machine.end("job", 1, exit_code=255)
    async with booted(tmp_path, agent) as agent:
        agent.runner.assign(job)
        agent.runner.unassign_others({job.id})
        await CLOCK.sleep(10)
    report = agent.report("job")
    assert (report.state, agent.machine.starts) == (TaskState.FAILED, 1)
    assert report.message == "interrupted by a shutdown of the host; the restart policy does not allow a restart"


@pytest.mark.parametrize(("volume_ids", "is_first"), [({}, True), ({"data": "v1"}, False)])
def test_a_database_with_a_published_port_does_not_stop_before_its_clients(volume_ids, is_first):
    service = MappedService(namespace="default", name="db", ports=(MappedPort(name="http", published=5432),))
    task = accept(replace(build_task("db"), volume_ids=volume_ids))
    assert is_frontend(task, ServiceMap(services=(service,))) is is_first


@pytest.mark.parametrize(
    "spec",
    [{"ports": (), "restart_policy": RestartPolicy(condition=RestartCondition.ON_FAILURE)}, {"stop_after_s": 20}],
)
@pytest.mark.parametrize(
    ("assigned", "state", "starts"), [(Desired.RUNNING, TaskState.RUNNING, 2), (Desired.STOPPED, TaskState.STOPPED, 1)]
)
@virtually
async def test_a_task_that_must_not_run_twice_resumes_only_if_it_was_not_replaced(
    tmp_path, spec, assigned, state, starts
):
    job = build_task("job", **spec)
    async with booted(tmp_path) as agent:
        await agent.start(job)
        await agent.shut_down()
    async with booted(tmp_path, agent) as agent:
        await CLOCK.sleep(3600)
        assert (agent.machine.starts, find_overdue(agent.runner.tasks.values(), float("inf"))) == (1, ())
        agent.runner.assign(replace(job, desired=assigned))
        agent.runner.unassign_others({job.id})
        await CLOCK.sleep(10)
    assert (agent.report("job").state, agent.machine.starts) == (state, starts)


@virtually
async def test_a_job_that_completes_before_its_turn_to_stop_stays_completed(tmp_path):
    job = build_task("job", ports=(), restart_policy=RestartPolicy(condition=RestartCondition.NEVER))
    async with booted(tmp_path) as agent:
        await agent.start(build_task("web", command=("stubborn",)), job)
        agent.send_map(nodes=("n1",))
        asyncio.get_running_loop().call_later(3, agent.machine.end, "job", 1)
        await agent.shut_down()
    assert agent.report("job").state is TaskState.COMPLETED


class RecordingProxy:
    def __init__(self, is_listening):
        self.is_listening, self.requests = is_listening, RequestTracker(None)

    def list_conditions(self):
        return []

    def announce_shutdown(self):
        self.announced_s = CLOCK.monotonic_s()
        return self.is_listening

    async def close(self, limit_s):
        self.closed_s = CLOCK.monotonic_s()


@pytest.mark.parametrize(
    ("settings", "is_listening", "delay_s"),
    [
        ({"trusted_proxies": ("10.0.0.9",)}, True, LOAD_BALANCER_WAIT_S),
        ({"proxy_protocol_from": ("10.0.0.9",)}, True, LOAD_BALANCER_WAIT_S),
        ({"trusted_proxies": ("10.0.0.9",)}, False, 0),
        ({}, True, 0),
    ],
)
@virtually
async def test_the_proxy_stays_open_until_load_balancers_have_noticed(tmp_path, settings, is_listening, delay_s):
    proxy = RecordingProxy(is_listening)
    async with booted(tmp_path, proxy=proxy) as agent:
        agent.send_map(**settings)
        await agent.shut_down()
    assert proxy.closed_s - proxy.announced_s == pytest.approx(delay_s, abs=0.01)


@virtually
async def test_the_wait_for_standbys_is_limited(tmp_path):
    async with booted(tmp_path) as agent:
        agent.wait_for_standbys = asyncio.Event().wait
        assert await agent.shut_down() == pytest.approx(STANDBY_WAIT_S, abs=1)


@pytest.mark.parametrize(("run", "state"), [(0, TaskState.RUNNING), (1, TaskState.FAILED)])
@virtually
async def test_a_planned_reboot_overrides_the_restart_policy_except_for_a_run(tmp_path, monkeypatch, run, state):
    monkeypatch.setattr("cloudless.agent.host_shutdown.is_reboot_planned", lambda: True)
    task = replace(build_task("db", restart_policy=RestartPolicy(condition=RestartCondition.NEVER)), run=run)
    async with booted(tmp_path) as agent:
        await agent.start(task)
        await agent.shut_down()
    async with booted(tmp_path, agent) as agent:
        agent.runner.assign(task)
        agent.runner.unassign_others({task.id})
        await CLOCK.sleep(10)
    assert agent.report("db").state is state


@virtually
@pytest.mark.parametrize(("download_s", "wait_s"), [(8, 8), (100, REPLACEMENT_WAIT_S)])
async def test_a_task_serves_while_its_standby_downloads_the_image(tmp_path, download_s, wait_s):
    async with booted(tmp_path) as agent:
        await agent.start(build_task("db"))
        agent.is_standby_downloading, started_s = True, CLOCK.monotonic_s()
        shutdown = asyncio.create_task(agent.shut_down())
        await CLOCK.sleep(download_s)
        agent.is_standby_downloading = False
        await shutdown
        assert wait_s <= agent.executor.signaled_s["db"] - started_s <= wait_s + 1
