"""An agent stops previews, and no other task, before they use up its disk or memory."""

import asyncio
import os
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.agent import preview_guard
from cloudless.agent.standbys.pool.pool_space import PoolSpace
from cloudless.agent.state.volumes import volume_path
from cloudless.agent.tasks.preview_usage import PreviewUsage
from cloudless.core.model import ContainerSettings, HeldVolume, TaskDesired, TaskSpec, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask


def build_task(name, disk_mb):
    spec = TaskSpec(container=ContainerSettings(preview_disk_mb=disk_mb))
    owner = {"namespace": name, "workload": "db", "workload_uid": "u", "task_generation": 1, "slot": 0}
    desired = TaskDesired(id=name, node_id="n1", spec=spec, volume_ids={"data": name}, **owner)
    return LocalTask(desired=desired, state=TaskState.RUNNING, attempt=1)


@pytest.mark.parametrize("cause", ["exceeded its disk limit of 1Mi", "low on disk space", "low on memory"])
async def test_a_preview_is_killed_once_and_does_not_start_again(tmp_path, monkeypatch, cause):
    memory, conditions, stops = SimpleNamespace(total_bytes=4 << 30, available_bytes=1 << 30), [], []
    monkeypatch.setattr(preview_guard, "measure_memory", lambda: memory)
    tasks = {"preview": build_task("preview", 1), "production": build_task("production", 0)}
    runner = Mock(tasks=tasks, handle_event=AsyncMock(), executors=Mock(stop=AsyncMock()))
    runner.background.spawn = stops.append
    volumes = Mock(volumes=[HeldVolume(id="preview", namespace="preview", name="data")], deleted_ids=())
    disks, clock = Mock(check=AsyncMock(), has_shortage=lambda: conditions), Mock(monotonic_s=lambda: 0)
    (directory := volume_path(tmp_path, "preview")).mkdir(parents=True)
    (directory / "cloned").write_bytes(os.urandom(3 << 20))

    async def start_agent():
        usage = PreviewUsage(tmp_path, volumes, runner.executors)
        guard = preview_guard.PreviewGuard(runner, usage, disks, Mock(exists=False), clock)
        await guard.measure()
        await guard.check()
        return guard

    assert (await (await start_agent()).find_blocker(tasks["preview"]), stops) == ("", [])
    if "limit" in cause:
        (directory / "new").write_bytes(os.urandom(2 << 20))
    elif "disk" in cause:
        conditions.append("almost full")
    else:
        memory.available_bytes = 400 << 20
    guard = await start_agent()
    memory.available_bytes = 1 << 30
    await guard.check()
    await asyncio.gather(*stops)
    assert [call.args[:3] for call in runner.executors.stop.await_args_list] == [(tasks["preview"], 1, 0)]
    assert cause in await guard.find_blocker(tasks["preview"])
    assert await guard.find_blocker(tasks["production"]) == ""


@pytest.mark.parametrize(
    ("disk_mb", "pool_mb", "is_low"), [(10_500, 2600, True), (10_500, 6000, False), (20_000, 2600, False)]
)
def test_previews_stop_before_the_pool_grows_into_the_last_tenth_of_the_disk(disk_mb, pool_mb, is_low):
    disk = SimpleNamespace(total_bytes=100 << 30, free_bytes=disk_mb << 20)
    file = SimpleNamespace(total_bytes=8 << 30, free_bytes=pool_mb << 20)
    assert preview_guard.is_too_low(PoolSpace(disk, 0, file, 1 << 30)) == is_low


async def test_replacing_copied_data_does_not_count_as_growth(tmp_path):
    volumes = Mock(volumes=[HeldVolume(id="preview", namespace="preview", name="data")], deleted_ids=())
    usage, task = PreviewUsage(tmp_path, volumes, Mock()), build_task("preview", 1)
    (directory := volume_path(tmp_path, "preview")).mkdir(parents=True)
    (directory / "cloned").write_bytes(os.urandom(3 << 20))
    await usage.record_initial_sizes(task.desired)
    (directory / "cloned").unlink()
    (directory / "new").write_bytes(os.urandom(5 << 20))
    assert (await usage.measure([task]))["preview"] == pytest.approx(2 << 20, rel=0.2)
