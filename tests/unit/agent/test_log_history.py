"""Logs outlive their tasks: from a real runner and archive, through a coordinator's handler, to a client."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.channel import INSECURE
from cloudless.agent.api.server import start_server
from cloudless.agent.config import AgentLimits
from cloudless.agent.logs.archive import UPGRADE_MARKER, LogArchive
from cloudless.agent.logs.archive_format import Owner
from cloudless.agent.logs.retention import LogRetention
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.coordinator.api.logs.handlers import LogHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import IdentityRecord, RestartPolicy, Role, TaskDesired, TaskSpec, TaskState
from cloudless.errors import InvalidSpec, NotFound, TemporaryError, Unavailable
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.settings import AgentSettings
from tests.harness.builders import TestCluster, build_workload
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.unit.agent.logs_fixtures import Access
from tests.waiting import DEADLINE_S, NEVER_S, until


class SteppingClock(SystemClock):
    """A clock on which no two writes have the same time."""

    last_ms = 0

    def wall_ms(self):
        self.last_ms = max(self.last_ms + 1, super().wall_ms())
        return self.last_ms


class Context:
    def time_remaining(self):
        return DEADLINE_S


class Node:
    """An agent with a fake executor. Its journal, archive and machine survive `restart`."""

    def __init__(self, world, node_id, directory):
        self.world, self.id, self.directory = world, node_id, directory
        self.machine = FakeMachine(world.clock)
        self.executor = FakeExecutor(self.machine)
        self.port = 0
        directory.mkdir()

    async def start(self, bytes_max=1 << 20):
        self.archive = LogArchive(self.directory / "retained", bytes_max=bytes_max, age_max_s=3600, reserve_bytes=0)
        self.retention = LogRetention(self.archive, lambda: self.runner, self.world.clock)
        self.journal = Journal(self.directory, threads_max=1)
        settings = AgentSettings(node_id=self.id, advertise_address="127.0.0.1:1", data_dir=self.directory)
        executors = {"process": self.executor}
        self.runner = TaskComponents(
            settings, AgentLimits(), executors, self.journal, ReportBuffer(), SystemClock(), logs=self.retention
        ).runner
        await self.retention.load()
        await self.runner.recover((await self.journal.load())[1], incarnation=1)
        self.server, self.port = await start_server(
            f"127.0.0.1:{self.port}", self.id, self.runner, AgentLimits(), retention=self.retention
        )

    async def stop(self):
        await self.server.stop(0)
        self.runner.detach()
        self.journal.close()

    async def restart(self, **options):
        await self.stop()
        await self.start(**options)

    async def run(self, task_id, slot=0):
        workload = self.world.workload
        spec = TaskSpec(command=("run",), restart_policy=RestartPolicy(backoff_s=0.001))
        task = TaskDesired(
            id=task_id,
            namespace=workload.namespace,
            workload=workload.name,
            workload_uid=workload.uid,
            task_generation=1,
            slot=slot,
            node_id=self.id,
            spec=spec,
        )
        self.world.cluster.put(keys.task_desired(task_id), task)
        self.runner.assign(task)
        await self._wait_until_running(task_id, 1)

    def write(self, task_id, text):
        self.machine.write(task_id, self.runner.tasks[task_id].attempt, text.encode())

    async def crash(self, task_id):
        """End the running attempt. As real executors do, keep only the last two attempts."""
        attempt = self.runner.tasks[task_id].attempt
        self.machine.end(task_id, attempt, exit_code=1)
        await self._wait_until_running(task_id, attempt + 1)
        self.machine.attempts.pop((task_id, attempt - 1), None)

    async def crash_and_retain(self, task_id):
        await self.crash(task_id)
        await self.retention.before_remove(task_id)

    async def remove(self, task_id):
        self.runner.unassign(task_id)
        await until(lambda: task_id not in self.runner.tasks)
        self.world.cluster.delete(keys.task_desired(task_id))
        self.world.cluster.delete(keys.task_observed(task_id))

    async def _wait_until_running(self, task_id, attempt):
        tasks = self.runner.tasks
        await until(lambda: (tasks[task_id].attempt, tasks[task_id].state) == (attempt, TaskState.RUNNING))
        self.world.cluster.report(task_id, TaskState.RUNNING, attempt=attempt, started_at_ms=1)
        for listener in self.world.access.replica.listeners:
            listener(None)


class World:
    def __init__(self):
        self.clock, self.cluster = SteppingClock(), TestCluster()
        self.access = Access(self.cluster)
        self.handlers = LogHandlers(self.access, INSECURE)
        self.create_workload("first")

    def create_workload(self, uid):
        self.workload = replace(build_workload(), uid=uid)
        self.cluster.put(keys.workload("default", "web"), self.workload)

    def open(self, **fields):
        target = {} if "task_id" in fields else {"namespace": "default", "workload": "web", "since_s": 3600}
        return self.handlers.ReadLogs(pb.ReadLogsRequest(history=True, **target | fields), Context())

    async def read(self, **fields):
        """Return the output. `notices` and `errors` are set to the rest of the response."""
        self.parts = [part async for part in self.open(**fields)]
        self.notices = [part.notice for part in self.parts if part.notice]
        self.errors = {part.task_id: part.data.decode() for part in self.parts if part.stream == "error"}
        return b"".join(part.data for part in self.parts if part.stream != "error").decode()


@pytest.fixture
async def world(tmp_path):
    world = World()
    world.n1, world.n2 = nodes = [Node(world, name, tmp_path / name) for name in ("n1", "n2")]
    for node in nodes:
        await node.start()
        world.cluster.add_node(node.id, address=f"127.0.0.1:{node.port}")
    yield world
    for node in nodes:
        await node.stop()


async def crash_three_times(node, task_id):
    await node.run(task_id)
    for number in (1, 2, 3):
        node.write(task_id, f"start {number}\n")
        node.write(task_id, f"crash {number}")
        await node.crash_and_retain(task_id)
    node.write(task_id, "start 4\n")


FOUR_ATTEMPTS = "start 1\ncrash 1\nstart 2\ncrash 2\nstart 3\ncrash 3\nstart 4\n"


async def read_data(stream, size):
    output = b""
    async with asyncio.timeout(DEADLINE_S):
        while len(output) < size:
            part = await anext(stream)
            output += part.data if part.stream != "error" else b""
    return output.decode()


async def test_since_includes_every_earlier_attempt(world):
    await crash_three_times(world.n1, "web-a")
    assert await world.read() == FOUR_ATTEMPTS
    assert (world.notices, world.errors) == ([], {})
    assert sorted({part.attempt for part in world.parts if part.data}) == [1, 2, 3, 4]


async def test_replaced_tasks_of_all_nodes_are_merged_in_time_order(world):
    placement = {"web-a": world.n1, "web-b": world.n2, "web-c": world.n1}
    for slot, (task_id, node) in enumerate(placement.items()):
        await node.run(task_id, slot)
    order = ["web-c", "web-b", "web-a", "web-b", "web-c", "web-a"]
    for number, task_id in enumerate(order):
        placement[task_id].write(task_id, f"{number}\n")
    await world.n1.remove("web-c")
    await world.n2.remove("web-b")
    assert await world.read() == "0\n1\n2\n3\n4\n5\n"
    assert [(part.task_id, part.slot) for part in world.parts if part.data][:2] == [("web-c", 2), ("web-b", 1)]


async def test_a_long_history_is_sent_in_batches_on_request(world):
    await world.n1.run("web-a")
    lines = [f"{number}\n" for number in range(600)]
    for line in lines:
        world.n1.write("web-a", line)
    await world.n1.remove("web-a")
    _, *batches, _ = [part.batch.responses async for part in world.open(batched=True)]
    assert [len(batch) for batch in batches] == [256, 256, 88]
    assert [part.data.decode() for batch in batches for part in batch] == lines


async def test_since_omits_older_retained_output(world):
    await world.n1.run("web-a")
    world.n1.machine.attempts["web-a", 1].output.append((b"old\n", world.clock.wall_ms() - 7_200_000))
    world.n1.write("web-a", "new\n")
    await world.n1.remove("web-a")
    assert await world.read() == "new\n"
    assert await world.read(since_s=3 * 3600) == "old\nnew\n"


@pytest.mark.parametrize("lines", range(1, 9))
async def test_tail_counts_lines_across_attempts(world, lines):
    await crash_three_times(world.n1, "web-a")
    assert (await world.read(task_id="web-a", tail_lines=lines)).splitlines() == FOUR_ATTEMPTS.splitlines()[-lines:]


async def test_a_removed_task_is_found_by_its_id_after_an_agent_restart(world):
    await crash_three_times(world.n2, "web-a")
    await world.n2.remove("web-a")
    await world.n2.restart()
    assert await world.read(task_id="web-a") == FOUR_ATTEMPTS
    assert await world.read(task_id="web-a", follow=True) == FOUR_ATTEMPTS
    assert await world.read(task_id="web-a", attempt=2) == "start 2\ncrash 2\n"
    with pytest.raises(NotFound, match="no node has retained its logs"):
        await world.read(task_id="web-b")


async def test_an_attempt_that_ends_while_the_agent_is_down_is_retained(world):
    await world.n1.run("web-a")
    world.n1.write("web-a", "last words\n")
    await world.n1.stop()
    world.n1.machine.end("web-a", 1, exit_code=1)
    await world.n1.start()
    await world.n1.remove("web-a")
    assert await world.read() == "last words\n"


@pytest.mark.extended
@pytest.mark.parametrize("tail_lines", [-1, 1])
async def test_follow_continues_the_history_without_a_gap_or_a_duplicate(world, tail_lines):
    await crash_three_times(world.n1, "web-a")
    stream = world.open(follow=True, tail_lines=tail_lines)
    history = FOUR_ATTEMPTS if tail_lines < 0 else "start 4\n"
    assert await read_data(stream, len(history)) == history
    world.n1.write("web-a", "between\n")
    assert await read_data(stream, 1) == "between\n"
    await world.n1.restart()
    world.n1.write("web-a", "reconnected\n")
    assert await read_data(stream, 1) == "reconnected\n"
    await world.n1.crash("web-a")
    world.n1.write("web-a", "start 5\n")
    assert await read_data(stream, 1) == "start 5\n"
    await world.n2.run("web-b")
    world.n2.write("web-b", "new task\n")
    assert await read_data(stream, 1) == "new task\n"
    await stream.aclose()


@pytest.mark.extended
async def test_follow_retries_an_agent_that_is_still_starting(world):
    await world.n1.run("web-a")
    world.n1.write("web-a", "one\n")
    read_logs = world.n1.executor.read_logs

    def reject_once(task_id, query):
        if not query.follow:
            return read_logs(task_id, query)
        del world.n1.executor.read_logs
        raise Unavailable("this agent has not loaded the list of authorized coordinators yet")

    world.n1.executor.read_logs = reject_once
    stream = world.open(follow=True)
    assert await read_data(stream, 1) == "one\n"
    reading = asyncio.create_task(read_data(stream, 1))
    await until(lambda: "read_logs" not in vars(world.n1.executor))
    world.n1.write("web-a", "two\n")
    assert await reading == "two\n"
    await stream.aclose()


def bind_caller(*namespaces):
    set_current_caller(AuthenticatedCaller(Caller("ann", Role.VIEWER, namespaces), None))


async def test_retained_logs_are_hidden_from_other_namespaces(world):
    await crash_three_times(world.n1, "web-a")
    bind_caller("other")
    with pytest.raises(NotFound) as stored:
        await world.read(task_id="web-a")
    await world.n1.remove("web-a")
    with pytest.raises(NotFound) as removed:
        await world.read(task_id="web-a")
    with pytest.raises(NotFound) as unknown:
        await world.read(task_id="web-z")
    assert str(stored.value) == str(removed.value) == str(unknown.value).replace("web-z", "web-a")
    bind_caller("default")
    assert await world.read(task_id="web-a") == FOUR_ATTEMPTS
    with pytest.raises(NotFound):
        await world.read(task_id="web-a", namespace="other")


async def test_a_recreated_workload_does_not_inherit_retained_logs(world):
    await crash_three_times(world.n1, "web-a")
    await world.n1.remove("web-a")
    world.create_workload("second")
    await world.n1.run("web-b")
    world.n1.write("web-b", "new owner\n")
    assert await world.read() == "new owner\n"
    assert await world.read(task_id="web-a") == FOUR_ATTEMPTS
    bind_caller("default")
    with pytest.raises(NotFound):
        await world.read(task_id="web-a")


@pytest.mark.extended
async def test_a_node_that_does_not_respond_is_reported(world):
    await crash_three_times(world.n1, "web-a")
    await world.n2.run("web-b")
    await world.n2.server.stop(0)
    assert await world.read() == FOUR_ATTEMPTS
    assert list(world.errors) == ["web-b"]
    (notice,) = world.notices
    assert notice.startswith("the logs that node n2 has retained are missing: node n2 does not respond")
    with pytest.raises(NotFound, match="a node that did not respond: n2"):
        await world.read(task_id="web-z")


async def test_an_archive_that_was_started_by_an_upgrade_reports_the_missing_output(world):
    (world.n1.archive.directory / UPGRADE_MARKER).touch()
    await world.read()
    assert ["did not retain logs until it was upgraded" in notice for notice in world.notices] == [True]


async def test_output_beyond_the_size_limit_is_reported_only_if_it_was_requested(world):
    await world.n1.restart(bytes_max=10_000)
    await crash_three_times(world.n1, "web-a")
    assert await world.read() == FOUR_ATTEMPTS.removeprefix("start 1\ncrash 1\n")
    (notice,) = world.notices
    assert notice.startswith("node n1: some output from 20")
    assert "CLOUDLESS_LOG_RETENTION_MB" in notice
    assert (await world.read(task_id="web-a", attempt=1), len(world.notices)) == ("", 1)
    assert (await world.read(task_id="web-a", attempt=2), world.notices) == ("start 2\ncrash 2\n", [])
    assert (await world.read(task_id="web-a", tail_lines=2), world.notices) == ("crash 3\nstart 4\n", [])


async def test_a_corrupt_file_is_reported_and_hides_no_other_output(world):
    await crash_three_times(world.n1, "web-a")
    owner = Owner("default", "web", "first")
    path = world.n1.archive.get_path(owner, world.n1.archive.list_files(owner)[0][0])
    path.write_bytes(b"garbage")
    assert await world.read() == FOUR_ATTEMPTS.removeprefix("start 1\ncrash 1\n")
    assert [notice.endswith(f"the file {path} is corrupt") for notice in world.notices] == [True]


async def test_a_log_that_may_have_been_rotated_is_reported(world):
    await world.n1.run("web-a")
    for _ in range(160):
        world.n1.write("web-a", "x" * 65_535 + "\n")
    assert len(await world.read()) == 160 * 65_536
    assert ["`logSize`" in notice for notice in world.notices] == [True]
    await world.n1.remove("web-a")
    assert len(await world.read()) == 160 * 65_536
    assert ["`logSize`" in notice for notice in world.notices] == [True]


async def test_a_hanging_copy_does_not_delay_restarts_or_a_stop(world):
    async def hang(task_id, query):
        await asyncio.sleep(NEVER_S)
        yield

    world.n1.executor.read_logs = hang
    await world.n1.run("web-a")
    for _ in range(5):
        await world.n1.crash("web-a")
    world.n1.runner.stop("web-a", "test")
    await until(lambda: world.n1.runner.tasks["web-a"].state is TaskState.STOPPED)


async def test_an_unwritable_archive_does_not_affect_the_task(world):
    await until(world.n1.archive.directory.exists)
    world.n1.archive.directory.rmdir()
    world.n1.archive.directory.write_text("not a directory")
    await crash_three_times(world.n1, "web-a")
    await world.n1.remove("web-a")
    assert not world.n1.machine.attempts


async def test_output_is_not_retained_on_a_disk_that_is_low_on_space(world):
    world.n1.archive._reserve_bytes = 1 << 60
    await crash_three_times(world.n1, "web-a")
    assert world.n1.archive.used_bytes == 0
    assert await world.read() == "start 3\ncrash 3\nstart 4\n"
    assert ["low on disk space" in notice for notice in world.notices] == [True]


async def test_an_unavailable_executor_hides_no_retained_output(world):
    await crash_three_times(world.n1, "web-a")

    async def fail(task_id, query):
        raise TemporaryError("Docker is not running")
        yield

    world.n1.executor.read_logs = fail
    assert await world.read() == FOUR_ATTEMPTS.removesuffix("start 4\n")
    assert world.errors == {"web-a": "Docker is not running"}


@pytest.mark.parametrize(
    "fields",
    [
        {"previous": True},
        {"attempt": 1},
        {"task_id": "a", "attempt": -1},
        {"task_id": "a", "attempt": 1, "follow": True},
    ],
)
async def test_invalid_history_requests_are_rejected(world, fields):
    with pytest.raises(InvalidSpec):
        await world.read(**fields)


async def test_a_stored_task_on_a_removed_node_is_reported_instead_of_having_no_output(world):
    await world.n1.run("web-a")
    world.cluster.remove_node("n1")
    assert await world.read(task_id="web-a") == ""
    assert world.errors == {"web-a": "node n1 is no longer in the cluster"}
    await world.read()
    assert (list(world.errors), len(world.notices)) == (["web-a"], 1)


async def test_a_stored_task_that_a_reinstalled_node_does_not_have_is_reported(world):
    await world.n1.run("web-a")
    world.cluster.add_node("n1", address=f"127.0.0.1:{world.n2.port}")
    assert await world.read(task_id="web-a") == ""
    assert world.notices == ["node n1: the node has no logs of task web-a"]


@pytest.mark.parametrize("keeps_record", [True, False])
async def test_output_from_before_the_replacement_of_a_host_is_reported_as_missing(world, keeps_record):
    replaced_ms = world.clock.wall_ms() - 600_000
    for task_id, created_ms in (("web-a", replaced_ms - 60_000), ("web-b", replaced_ms + 1)):
        await world.n1.run(task_id)
        task = world.cluster.machine.tasks[task_id].desired
        world.cluster.put(keys.task_desired(task_id), replace(task, created_at_ms=created_ms))
    info = world.cluster.machine.nodes["n1"].info
    world.cluster.put(keys.node_info("n1"), replace(info, enrolled_at_ms=1 if keeps_record else replaced_ms))
    identity = IdentityRecord(name="n1", role=Role.AGENT, enrolled_at_ms=replaced_ms)
    world.cluster.put(keys.identity("agent", "n1"), identity)

    async def is_reported(**fields):
        await world.read(**fields)
        return any(text.startswith("node n1: output from before 2") and "replaced" in text for text in world.notices)

    assert (await is_reported(task_id="web-a"), await is_reported(task_id="web-b")) == (True, False)
    assert (await is_reported(), await is_reported(since_s=60)) == (True, False)
    await world.n1.remove("web-a")
    assert await is_reported() == keeps_record


async def test_an_ended_task_on_an_unavailable_node_is_only_a_warning_while_other_tasks_run(world):
    await world.n1.run("web-a")
    await world.n2.run("web-b")
    world.n2.write("web-b", "ready\n")
    world.cluster.report("web-a", TaskState.FAILED, attempt=1, started_at_ms=1)
    world.cluster.add_node("n1", address="")
    assert await world.read() == "ready\n"
    assert (world.errors, len(world.notices)) == ({}, 1)
    await world.read(task_id="web-a")
    assert list(world.errors) == ["web-a"]


async def start_workload(world, name, namespace="default"):
    world.workload = replace(world.workload, namespace=namespace, name=name, uid=name)
    world.cluster.put(keys.workload(namespace, name), world.workload)
    await world.n2.run(f"{name}-a")


@pytest.mark.parametrize("namespace", ["default", ""])
async def test_the_workloads_of_one_namespace_are_merged_in_time_order(world, namespace):
    await world.n2.run("web-a")
    await start_workload(world, "db")
    await start_workload(world, "foreign", namespace="other")
    for number, task_id in enumerate(["web-a", "db-a", "foreign-a", "web-a", "db-a"]):
        world.n2.write(task_id, f"{number}\n")
    await world.n2.remove("db-a")
    assert await world.read(namespace=namespace, workload="", all_workloads=True) == "0\n1\n3\n4\n"


async def test_following_a_namespace_includes_later_workloads(world):
    await world.n1.run("web-a")
    world.n1.write("web-a", "old\n")
    stream = world.open(workload="", all_workloads=True, follow=True)
    assert await read_data(stream, 4) == "old\n"
    await start_workload(world, "db")
    for node, task_id, text in ((world.n2, "db-a", "one\n"), (world.n1, "web-a", "two\n"), (world.n2, "db-a", "six\n")):
        node.write(task_id, text)
        assert await read_data(stream, 4) == text
    await stream.aclose()
    assert not [task for task in asyncio.all_tasks() if task.get_name().startswith("logs-")]


async def test_a_namespace_with_too_many_workloads_reports_the_limit(world, monkeypatch):
    monkeypatch.setattr("cloudless.coordinator.api.logs.namespace_logs.WORKLOADS_MAX", 1)
    await start_workload(world, "db")
    await world.read(workload="", all_workloads=True)
    assert "only 1 workloads are included" in world.notices[0]


async def test_a_task_id_cannot_be_combined_with_all_workloads(world):
    """The authorizer does not check the namespace of a request that has a task ID."""
    with pytest.raises(InvalidSpec):
        await world.read(namespace="default", task_id="web-a", all_workloads=True)


async def find_time_ms(world, text):
    """Return the time of the chunk with `text`, once that time has passed."""
    await world.read()
    at_ms = next(part.at_ms for part in world.parts if text in part.data.decode())
    await until(lambda: SystemClock().wall_ms() > at_ms)
    return at_ms


@pytest.mark.parametrize(
    ("last", "tail_lines", "expected"),
    [
        ("start 2", -1, "start 1\ncrash 1\nstart 2\n"),
        ("start 2", 2, "crash 1\nstart 2\n"),
        ("start 4", 1, "start 4\n"),
        ("start 4", 2, "crash 3\nstart 4\n"),
    ],
)
async def test_the_tail_counts_back_from_the_end_of_the_range(world, last, tail_lines, expected):
    await crash_three_times(world.n1, "web-a")
    world.n1.write("web-a", "later\nmuch later\n")
    assert await world.read(until_ms=await find_time_ms(world, last) + 1, tail_lines=tail_lines) == expected
    assert (world.notices, world.errors) == ([], {})


@pytest.mark.parametrize("history", [True, False])
async def test_a_past_range_excludes_its_end_and_is_not_followed(world, history):
    await world.n1.run("web-a")
    for number in range(5):
        world.n1.write("web-a", f"{number}\n")
    since_ms, until_ms = await find_time_ms(world, "1"), await find_time_ms(world, "4")
    for tail_lines, expected in {0: b"1\n2\n3\n", 2: b"2\n3\n"}.items():
        request = pb.ReadLogsRequest(task_id="web-a", history=history, follow=True, tail_lines=tail_lines)
        request.since_ms, request.until_ms = since_ms, until_ms
        parts = [part async for part in world.handlers.ReadLogs(request, Context())]
        assert (parts[0].until_ms, b"".join(part.data for part in parts)) == (until_ms, expected)


@pytest.mark.extended
@pytest.mark.parametrize("target", [{}, {"workload": "", "all_workloads": True}])
async def test_following_ends_with_the_range_although_the_task_is_silent(world, target):
    await world.n1.run("web-a")
    world.n1.write("web-a", "old\n")
    stream = world.open(follow=True, until_ms=world.clock.wall_ms() + 1500, **target)
    world.n1.write("web-a", "new\n")
    async with asyncio.timeout(DEADLINE_S):
        assert b"".join([part.data async for part in stream]) == b"old\nnew\n"
