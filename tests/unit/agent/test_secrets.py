"""An agent requests its tasks' secrets, stores them encrypted, and provides them to each task in memory only."""

import asyncio
import os
from dataclasses import replace

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.state.secrets import SecretRef, SecretStore
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.file_injection import TaskFiles
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import ConfigFile, ExecutorKind, Port, SecretUse, TaskState
from cloudless.core.tasks.crash_history import MESSAGE_LENGTH_MAX
from cloudless.core.tasks.state_machine_types import Probed, ProbePurpose
from cloudless.errors import ExecutorUnavailable, PermanentError
from cloudless.observability.secret_filter import redact_registered
from cloudless.ports import StartRequest
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor
from tests.unit.agent.probes_fixtures import build_task
from tests.unit.agent.secrets_fixtures import bytes_below
from tests.waiting import until

DB, TOKEN = SecretRef("default", "db", 1), SecretRef("default", "token", 3)
USES = SecretUse(name="db", version=1, file="db.txt"), SecretUse(name="token", version=3, env="TOKEN")


async def test_a_tasks_secrets_are_requested_and_stored_encrypted_until_the_last_task_is_removed(tmp_path):
    asked = []
    store = SecretStore(tmp_path / "secrets", lambda: asked.append(1))
    for name in ("t1", "t2"):
        store.register(build_task(name, secrets=USES))
    assert store.list_missing() == (DB, TOKEN)
    assert asked
    await store.receive(DB, b"tiger-in-the-tank")
    await store.receive(SecretRef("default", "other", 1), b"nobody named it")
    assert store.list_missing() == (TOKEN,)
    await store.receive(TOKEN, b"t0ken")
    await store.obtain(build_task("t1", secrets=USES), 5.0)

    assert b"tiger" not in bytes_below(tmp_path)
    later = SecretStore(tmp_path / "secrets")
    await later.load()
    later.register(build_task("t1", secrets=USES))
    assert later.list_missing() == ()
    assert later.values_of(build_task("t1", secrets=USES)) == {"db": b"tiger-in-the-tank", "token": b"t0ken"}

    await store.forget("t1")
    assert (tmp_path / "secrets" / str(DB)).exists()
    await store.forget("t2")
    assert [path.name for path in (tmp_path / "secrets").iterdir()] == ["key"]


async def test_one_damaged_file_costs_one_question(tmp_path):
    store, task = SecretStore(tmp_path), build_task(secrets=USES)
    store.register(task)
    for ref in (DB, TOKEN):
        await store.receive(ref, b"value")
    (tmp_path / str(TOKEN)).write_bytes((tmp_path / str(DB)).read_bytes())  # sealed as something else
    later = SecretStore(tmp_path)
    await later.load()
    later.register(task)
    assert later.list_missing() == (TOKEN,)


async def test_another_value_of_the_same_number_is_asked_for(tmp_path):
    store = SecretStore(tmp_path)
    store.register(build_task("t1", secrets=USES[:1]))
    await store.receive(DB, b"before the state was restored")
    task = build_task("t2", secrets=(replace(USES[0], version_id="b"),))
    store.register(task)
    assert store.list_missing() == (DB._replace(version_id="b"),)
    assert store.values_of(task) == {}
    await store.receive(DB._replace(version_id="b"), b"since then")
    assert store.values_of(task) == {"db": b"since then"}
    later = SecretStore(tmp_path)
    await later.load()
    assert later.values_of(task) == {"db": b"since then"}


async def test_a_start_says_which_secret_it_waits_for_and_why(tmp_path):
    store, task = SecretStore(tmp_path), build_task(secrets=USES)
    store.register(task)
    with pytest.raises(
        ExecutorUnavailable,
        match=r"secret db \(version 1\) from a coordinator: "
        "the agent has not received a response from a coordinator yet",
    ):
        await store.obtain(task, 0.01)
    waiting = asyncio.create_task(store.obtain(task, 30.0))
    await asyncio.sleep(0)
    await store.receive(DB, b"", "it was deleted")
    with pytest.raises(ExecutorUnavailable, match=r"secret db \(version 1\) from a coordinator: it was deleted"):
        await waiting


def request_of(task):
    return StartRequest(task_id=task.id, attempt=1, spec=task.spec, env={"CLOUDLESS_SLOT": "0"})


async def test_files_and_variables_go_into_the_request_and_nowhere_else(tmp_path):
    given = TaskFiles(SecretStore(tmp_path / "secrets"), tmp_path)
    task = build_task(secrets=USES)
    given.store.register(task)
    await given.store.receive(DB, b"\xff\x00")
    await given.store.receive(TOKEN, b"t0ken\r\n")
    made = given.add_to(request_of(task), task)
    (files,) = made.injected_files
    assert files.files == {"db.txt": b"\xff\x00"}
    assert made.env == {"CLOUDLESS_SLOT": "0", "TOKEN": "t0ken", "CLOUDLESS_SECRETS": files.directory}
    assert not files.directory.startswith(str(tmp_path))
    assert "xff" not in repr(made)
    contained = replace(task, spec=replace(task.spec, executor=ExecutorKind.DOCKER))
    assert given.add_to(request_of(contained), contained).env["CLOUDLESS_SECRETS"] == "/run/secrets"
    wrong = build_task(secrets=(SecretUse(name="db", version=1, env="DB"),))
    with pytest.raises(PermanentError, match="db is not valid text"):
        given.add_to(request_of(wrong), wrong)
    plain = request_of(build_task())
    assert given.add_to(plain, build_task()) is plain


def test_files_of_the_manifest_know_the_tasks_ports_and_directories(tmp_path):
    given = TaskFiles(SecretStore(tmp_path / "secrets"), tmp_path)
    content = "listen $(CLOUDLESS_PORT_HTTP); include $(CLOUDLESS_FILES)/b"
    task = build_task(ports=(Port(name="http"),), files=(ConfigFile(path="a", content=content), ConfigFile(path="b")))
    made = given.add_to(replace(request_of(task), ports={"http": 20_001}), task)
    directory = made.env["CLOUDLESS_FILES"]
    assert made.injected_files[0].files == {"a": f"listen 20001; include {directory}/b".encode(), "b": b""}
    port = Port(name="http", container_port=80)
    files = (ConfigFile(path="/etc/x", content="listen $(CLOUDLESS_PORT_HTTP)"),)
    contained = build_task(executor=ExecutorKind.DOCKER, ports=(port,), files=files)
    made = given.add_to(replace(request_of(contained), ports={"http": 20_001}), contained)
    assert "CLOUDLESS_FILES" not in made.env
    assert (made.injected_files[0].files, made.injected_files[0].targets) == ({"0": b"listen 80"}, {"0": "/etc/x"})


async def test_stored_files_are_asked_for_like_secrets_and_filled_in_like_written_ones(tmp_path):
    files = (
        ConfigFile(path="a", config="app.conf", version=2, version_id="x"),
        ConfigFile(path="b", config="logo.png", version=1),
        ConfigFile(path="c", content="written"),
    )
    task, given = build_task(ports=(Port(name="http"),), files=files), TaskFiles(SecretStore(tmp_path / "s"), tmp_path)
    text, image = SecretRef("default", "app.conf", 2, "x", True), SecretRef("default", "logo.png", 1, "", True)
    given.store.register(task)
    assert given.store.list_missing() == (text, image)
    with pytest.raises(
        ExecutorUnavailable, match=r"waiting to receive config app\.conf \(version 2\) from a coordinator"
    ):
        await given.store.obtain(task, 0.01)
    await given.store.receive(text, b"password = $(CLOUDLESS_PORT_HTTP)")
    await given.store.receive(image, b"\xff$(CLOUDLESS_PORT_HTTP)")
    await given.obtain(task)
    made = given.add_to(replace(request_of(task), ports={"http": 20_001}), task)
    wanted = {"a": b"password = 20001", "b": b"\xff$(CLOUDLESS_PORT_HTTP)", "c": b"written"}
    assert made.injected_files[0].files == wanted
    assert redact_registered("password = $(CLOUDLESS_PORT_HTTP)").startswith("password"), "logs may show it"
    later = SecretStore(tmp_path / "s")
    await later.load()
    assert later.values_of(task, configs=True).keys() == {"app.conf", "logo.png"}


class Writing(FakeExecutor):
    """Puts the secrets where they belong, as the real ones do."""

    async def start(self, request):
        (files,) = request.injected_files
        self.directory, self.files = files.directory, files.files
        os.makedirs(self.directory)
        return await super().start(request)


async def test_a_task_waits_for_its_secret_and_its_files_go_with_the_attempt(tmp_path):
    executor, reports = Writing(), ReportBuffer()
    secrets = TaskFiles(SecretStore(tmp_path / "secrets", reports.changed.set), tmp_path)
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1", data_dir=tmp_path)
    journal = Journal(tmp_path, threads_max=2)
    runner = TaskComponents(
        settings, AgentLimits(), {"process": executor}, journal, reports, SystemClock(), files=secrets
    ).runner
    await runner.recover((), incarnation=1)
    task = build_task(secrets=USES[:1])
    runner.assign(task)
    await until(lambda: runner.tasks["t1"].state is TaskState.STARTING and secrets.store.list_missing() == (DB,))
    await secrets.store.receive(DB, b"tiger-in-the-tank")
    await until(lambda: runner.tasks["t1"].state is TaskState.RUNNING)
    assert executor.files == {"db.txt": b"tiger-in-the-tank"}
    assert os.path.isdir(executor.directory)
    # No coordinator is there: the next attempt gets what the agent has kept.
    executor.machine.end("t1", 1)
    await until(lambda: runner.tasks["t1"].attempt == 2 and runner.tasks["t1"].state is TaskState.RUNNING)
    assert executor.files == {"db.txt": b"tiger-in-the-tank"}
    os.makedirs(stray := os.path.join(os.path.dirname(executor.directory), "gone"))
    runner.unassign_others({"t1"})
    await until(lambda: not os.path.exists(stray))
    assert os.path.exists(executor.directory)
    runner.unassign("t1")
    await until(lambda: not runner.tasks)
    assert not os.path.exists(executor.directory)
    assert [path.name for path in (tmp_path / "secrets").iterdir()] == ["key"]
    assert b"tiger" not in bytes_below(tmp_path)
    runner.detach()
    journal.close()


async def test_a_task_whose_journal_was_lost_keeps_its_files_while_it_runs(tmp_path):
    executor = Writing()
    files = TaskFiles(SecretStore(tmp_path / "secrets"), tmp_path)
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1", data_dir=tmp_path)
    tasks = [build_task(name, files=(ConfigFile(path="a"),)) for name in ("t1", "t2")]

    async def live(journal, *assigned):
        runner = TaskComponents(
            settings, AgentLimits(), {"process": executor}, journal, ReportBuffer(), SystemClock(), files=files
        ).runner
        await runner.recover((), incarnation=1)
        for task in assigned:
            runner.assign(task)
        runner.unassign_others({task.id for task in assigned})
        await until(lambda: all(runner.tasks[task.id].state is TaskState.RUNNING for task in assigned))
        return runner

    journal = Journal(tmp_path, threads_max=2)
    (await live(journal, *tasks)).detach()
    kept, other = (os.path.join(os.path.dirname(executor.directory), task.id) for task in tasks)
    assert os.path.exists(kept)
    second = await live(journal, tasks[0])
    await until(lambda: not os.path.exists(other))
    assert os.path.exists(kept)
    assert executor.machine.starts == 2
    second.unassign("t1")
    await until(lambda: not os.path.exists(kept))
    second.detach()
    journal.close()


@pytest.mark.parametrize("padding", [0, MESSAGE_LENGTH_MAX - 10])
@pytest.mark.parametrize("failure", ["start", "exit", "probe"])
async def test_the_crash_history_contains_no_part_of_a_secret(tmp_path, failure, padding):
    executor, reports, journal = FakeExecutor(), ReportBuffer(), Journal(tmp_path, threads_max=2)
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1", data_dir=tmp_path)
    runner = TaskComponents(settings, AgentLimits(), {"process": executor}, journal, reports, SystemClock()).runner
    await runner.recover((), incarnation=1)
    message = "." * padding + "lion-in-the-tank"
    executor.machine.refuse = [PermanentError(message)] if failure == "start" else []
    runner.assign(build_task(env={"PASSWORD": "lion-in-the-tank"}))
    await until(lambda: runner.tasks["t1"].state in (TaskState.RUNNING, TaskState.FAILED))
    if failure == "exit":
        executor.machine.end("t1", 1, exit_code=1, message=message)
    elif failure == "probe":
        runner.post_event("t1", Probed(1, ProbePurpose.LIVENESS, False, message))
    await until(lambda: reports.all()[0].crash_history)
    runner.detach()
    journal.close()
    assert "lion" not in repr(reports.all())
