"""An agent's persistent volumes: one task at a time, never an empty one instead of one that is missing."""

from dataclasses import replace

import pytest

from cloudless.agent.state.volumes import VolumeStore, volume_path
from cloudless.agent.tasks.volumes.locks import VolumeLocks
from cloudless.core.model import Desired, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import PermanentError, TemporaryError
from tests.harness.fake_executor import FakeMachine
from tests.harness.virtual_time import VirtualClock, eventually, virtually
from tests.unit.agent.volumes_fixtures import DATA, build, build_runner


async def open_store(path, agent_id="a1"):
    told = []
    store = VolumeStore(path, lambda: told.append(store.volumes))
    await store.load(agent_id)
    return store, told


@virtually
@pytest.mark.parametrize("command", ["run", "stubborn"])
async def test_the_next_task_starts_when_the_last_one_has_ended(command):
    machine = FakeMachine(VirtualClock())
    runner = build_runner(machine)
    await runner.recover((), incarnation=1)
    runner.assign(build("old", command=(command,), stop_grace_s=9.0))
    await eventually(lambda: runner.tasks["old"].state is TaskState.RUNNING)
    runner.assign(build("new"))  # a leader that knows nothing of the old one
    await eventually(lambda: "is using the same volume" in runner.tasks["new"].message)
    runner.assign(replace(build("old", command=(command,), stop_grace_s=9.0), desired=Desired.STOPPED))

    def is_over():
        running = [key for key, attempt in machine.attempts.items() if attempt.instance.running]
        assert len(running) <= 1
        return runner.tasks["new"].state is TaskState.RUNNING

    await eventually(is_over)
    assert runner.tasks["old"].state is TaskState.STOPPED
    runner.detach()


@virtually
async def test_tasks_that_share_a_volume_run_side_by_side():
    runner = build_runner(FakeMachine(VirtualClock()))
    await runner.recover((), incarnation=1)
    for task_id in ("a", "b"):
        runner.assign(build(task_id, replace(DATA, shared=True)))
    await eventually(lambda: all(task.state is TaskState.RUNNING for task in runner.tasks.values()))
    runner.detach()


@virtually
async def test_after_a_restart_the_agent_knows_who_has_a_volume():
    machine = FakeMachine(VirtualClock())
    first = build_runner(machine)
    await first.recover((), incarnation=1)
    first.assign(build("old"))
    await eventually(lambda: first.tasks["old"].state is TaskState.RUNNING)
    first.detach()
    second = build_runner(machine)
    await second.recover((first.tasks["old"],), incarnation=2)
    second.assign(build("new"))
    await eventually(lambda: "is using the same volume" in second.tasks["new"].message)
    second.detach()


@virtually
async def test_an_unknown_process_is_ended_before_a_volume_is_given_to_another():
    machine = FakeMachine(VirtualClock())
    first = build_runner(machine)
    await first.recover((), incarnation=1)
    first.assign(build("forgotten"))
    await eventually(lambda: first.tasks["forgotten"].state is TaskState.RUNNING)
    first.detach()
    second = build_runner(machine)
    await second.recover((), incarnation=2)
    second.assign(build("new"))
    await eventually(lambda: "orphaned task forgotten" in second.tasks["new"].message)
    second.unassign_others({"new"})
    await eventually(lambda: second.tasks["new"].state is TaskState.RUNNING)
    assert ("forgotten", 1) not in machine.attempts
    second.detach()


async def test_a_volume_is_recorded_before_it_is_created_and_found_again(tmp_path):
    store, told = await open_store(tmp_path)
    await store.open(build())
    assert [one.name for one in told[-1]] == ["web.data.0"]
    volume_path(tmp_path, "v1").mkdir()
    await store.record_created()
    again, _ = await open_store(tmp_path)
    assert again.volumes == store.volumes
    await again.open(build("t2"))


async def test_a_directory_that_is_missing_is_a_fault_and_no_reason_for_an_empty_one(tmp_path):
    store, _ = await open_store(tmp_path)
    await store.open(build())
    await store.open(build())  # the first start failed before it was made
    volume_path(tmp_path, "v1").mkdir()
    await store.record_created()
    volume_path(tmp_path, "v1").rename(tmp_path / "elsewhere")
    with pytest.raises(TemporaryError, match="is missing"):
        await store.open(build())


async def test_a_task_meant_for_the_disk_of_before_is_refused(tmp_path):
    store, _ = await open_store(tmp_path, agent_id="a2")
    with pytest.raises(PermanentError, match="disk that this node no longer uses"):
        await store.open(build())
    assert not store.volumes


async def test_only_what_is_ordered_is_deleted(tmp_path):
    store, told = await open_store(tmp_path)
    for number in (1, 2):
        await store.open(build(volume_id=f"v{number}"))
        volume_path(tmp_path, f"v{number}").mkdir()
        (volume_path(tmp_path, f"v{number}") / "row").write_text("1")
    await store.delete("v1")
    await store.delete("nobody")
    assert [one.id for one in told[-1]] == ["v2"]
    assert not volume_path(tmp_path, "v1").exists()
    assert (volume_path(tmp_path, "v2") / "row").read_text() == "1"


async def test_a_deleted_volume_is_not_recreated_for_a_task_of_a_restored_state(tmp_path):
    store, _ = await open_store(tmp_path)
    await store.open(build())
    volume_path(tmp_path, "v1").mkdir()
    await store.delete("v1")
    again, _ = await open_store(tmp_path)
    for one in (store, again):
        with pytest.raises(PermanentError, match="moved to another"):
            await one.open(build())
        assert not one.volumes


async def test_a_volume_with_unreadable_metadata_keeps_its_directory(tmp_path):
    store, _ = await open_store(tmp_path)
    await store.open(build())
    (tmp_path / "volume-notes/v1.json").write_text("{")
    volume_path(tmp_path, "v1").mkdir()
    again, _ = await open_store(tmp_path)
    assert not again.volumes
    assert volume_path(tmp_path, "v1").is_dir()


def test_a_journaled_task_keeps_its_volumes():
    task = LocalTask(desired=build())
    from cloudless.agent.state.journal import _from_entry, _to_entry

    assert _from_entry("t1", _to_entry(task)).desired == task.desired


@pytest.mark.parametrize("order", [("old", "new"), ("new", "old")])
def test_after_a_crash_a_task_that_was_only_to_start_does_not_hide_the_one_that_runs(order):
    states = {"old": TaskState.RUNNING, "new": TaskState.STARTING}
    tasks = {task_id: LocalTask(desired=build(task_id), state=states[task_id], attempt=1) for task_id in order}
    use = VolumeLocks(tasks)
    use.recover()
    assert use.acquire(build("new")) == "old"
    tasks["old"] = replace(tasks["old"], state=TaskState.STOPPED)
    assert not use.acquire(build("new"))


def test_two_tasks_that_were_to_start_before_a_crash_do_not_wait_for_each_other_for_ever():
    starting = {
        task_id: LocalTask(desired=build(task_id), state=TaskState.STARTING, attempt=1) for task_id in ("a", "b")
    }
    tasks = dict(starting)
    use = VolumeLocks(tasks)
    use.recover()
    assert use.acquire(build("a")) == "b"
    tasks["a"] = replace(tasks["a"], state=TaskState.BACKOFF)
    assert not use.acquire(build("b"))
    tasks["a"] = starting["a"]
    assert use.acquire(build("a")) == "b"


async def test_a_directory_is_known_to_have_been_there_though_the_agent_died_before_it_said_so(tmp_path):
    store, _ = await open_store(tmp_path)
    await store.open(build())
    volume_path(tmp_path, "v1").mkdir()  # its task runs; the agent is killed
    await open_store(tmp_path)
    volume_path(tmp_path, "v1").rename(tmp_path / "elsewhere")  # the machine comes back without that disk
    store, _ = await open_store(tmp_path)
    with pytest.raises(TemporaryError, match="is missing"):
        await store.open(build())


async def test_metadata_that_cannot_be_written_to_a_full_disk_is_written_later(tmp_path, monkeypatch):
    store, _ = await open_store(tmp_path)
    await store.open(build())
    volume_path(tmp_path, "v1").mkdir()
    with monkeypatch.context() as full:
        full.setattr(VolumeStore, "_write", lambda self, note: (_ for _ in ()).throw(OSError(28, "full")))
        await store.record_created()
    await store.record_created()
    volume_path(tmp_path, "v1").rename(tmp_path / "elsewhere")
    again, _ = await open_store(tmp_path)
    with pytest.raises(TemporaryError, match="is missing"):
        await again.open(build())


async def test_a_volume_more_than_coordinators_take_note_of_is_refused_not_the_node(tmp_path, monkeypatch):
    monkeypatch.setattr("cloudless.agent.state.volumes.NODE_VOLUMES_MAX", 1)
    store, _ = await open_store(tmp_path)
    await store.open(build())
    await store.open(build("t2"))
    with pytest.raises(PermanentError, match="already has 1 persistent volume"):
        await store.open(build("t3", volume_id="v3"))
    assert len(store.volumes) == 1
