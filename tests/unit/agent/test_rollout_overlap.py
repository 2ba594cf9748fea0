"""A new task may share its volumes with the task that it replaces, unless a database server uses them."""

import asyncio
from dataclasses import replace

import pytest

from cloudless.agent.state.volumes import data_path
from cloudless.agent.tasks.rollout_overlap import OverlapGuard
from cloudless.agent.tasks.volumes.locks import VolumeLocks
from cloudless.core.model import TaskState, Volume
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.volumes.database_detection import SQLITE_HEADER
from tests.harness.virtual_time import eventually, virtually
from tests.unit.agent.probes_fixtures import build_task
from tests.unit.agent.writer_guard_fixtures import CLAIM, LONG_S, open_node

PER_REPLICA = Volume(name="data", mount_path="/data", persistent=True)


def build_overlap(mount, **spec):
    """Return the agent's tasks while `new` is about to start next to `old`."""
    old = replace(build_task("old", volumes=(mount,), **spec), volume_ids={"data": "v1"} if mount.persistent else {})
    new = replace(old, id="new", overlapped_task_id="old")
    return {
        "old": LocalTask(desired=old, state=TaskState.RUNNING),
        "new": LocalTask(desired=new, state=TaskState.STARTING),
    }


def find_blocker(tasks, data_dir, task_id="new"):
    async def find_image_command(desired):
        return ()

    return asyncio.run(OverlapGuard(tasks, data_dir, find_image_command).find_blocker(tasks[task_id].desired))


@pytest.mark.parametrize("mount", [CLAIM, PER_REPLICA, None])
@pytest.mark.parametrize(("file", "is_blocked"), [("photo.jpg", False), ("app.db", False), ("16/PG_VERSION", True)])
def test_only_the_data_of_a_database_server_blocks_the_new_task(tmp_path, mount, file, is_blocked):
    directory = data_path(tmp_path, "v1", mount) if mount else tmp_path
    (directory / file).parent.mkdir(parents=True, exist_ok=True)
    (directory / file).write_bytes(SQLITE_HEADER if file == "app.db" else b"16")
    tasks = build_overlap(mount or Volume(name="data", mount_path="/data", host_path=str(directory)))
    message = "waiting for task {} to stop because it is using the PostgreSQL data in /data" if is_blocked else ""
    assert find_blocker(tasks, tmp_path).message == message.format("old")
    assert find_blocker(tasks, tmp_path, "old").message == message.format("new")


@pytest.mark.parametrize(
    ("mount", "is_blocked"),
    [
        (CLAIM, True),
        (Volume(name="data", mount_path="/data", volume_name="external", shared=True), True),
        (replace(CLAIM, shared=True), False),
        (replace(CLAIM, read_only=True), False),
    ],
)
def test_a_database_server_is_blocked_before_it_has_written_a_file(tmp_path, mount, is_blocked):
    blocker = find_blocker(build_overlap(mount, command=("redis-server",)), tmp_path)
    assert blocker.code == ("waiting-for-writer/old" if is_blocked else "")


@pytest.mark.parametrize(("directory", "code"), [("queues/broker@a1b2", "waiting-for-writer/old"), ("queues/all", "")])
def test_data_that_is_stored_under_the_host_name_blocks_the_new_task(tmp_path, directory, code):
    (data_path(tmp_path, "v1", CLAIM) / directory).mkdir(parents=True)
    tasks = build_overlap(CLAIM)
    tasks["new"] = replace(tasks["new"], desired=replace(tasks["new"].desired, hostname="a1b2"))
    assert find_blocker(tasks, tmp_path).code == code


def test_the_lock_admits_only_the_replacement_and_then_blocks_a_third_task():
    tasks = build_overlap(PER_REPLICA)
    locks, third = VolumeLocks(tasks), replace(tasks["old"].desired, id="third")
    assert [locks.acquire(tasks[task_id].desired) for task_id in ("old", "new")] == ["", ""]
    assert locks.acquire(replace(third, overlapped_task_id="new")) == "old"
    del tasks["old"]
    assert locks.acquire(third) == "new"


@virtually
async def test_a_blocked_database_starts_when_the_old_task_has_stopped():
    async with open_node("PostgreSQL") as node:
        await node.start("old", image="postgres", command=())
        node.runner.assign(replace(node.runner.tasks["old"].desired, id="new", overlapped_task_id="old"))
        await asyncio.sleep(LONG_S)
        assert (node.started, node.runner.tasks["new"].state) == ({"old"}, TaskState.BACKOFF)
        assert node.message("new") == "waiting for task old to stop because it is using the same PostgreSQL data"
        await node.stop("old")
        await eventually(lambda: node.running == {"new"})


def test_a_second_update_waits_for_the_database_that_the_first_update_is_still_stopping(tmp_path):
    tasks = build_overlap(Volume(name="data", mount_path="/data", host_path=str(tmp_path)), command=("postgres",))
    tasks["old"] = replace(tasks["old"], state=TaskState.STOPPING)
    tasks["third"] = replace(tasks["new"], desired=replace(tasks["new"].desired, id="third", overlapped_task_id="new"))
    tasks["new"] = replace(tasks["new"], state=TaskState.BACKOFF)
    assert find_blocker(tasks, tmp_path, "third").message.startswith("waiting for task old to stop")
