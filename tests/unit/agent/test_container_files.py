"""The agent removes only the containers that are no longer needed, and measures running ones only on a full disk."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.adapters.docker.executor import DockerExecutor
from cloudless.agent.tasks import container_files
from cloudless.agent.tasks.container_files import ContainerFiles
from cloudless.core.model import TaskState
from cloudless.errors import TemporaryError

MIB = 1 << 20


def build_task(id, state, generation=1, slot=0, discards_container=False):
    desired = SimpleNamespace(
        workload_uid="web", slot=slot, run=0, task_generation=generation, discards_container=discards_container
    )
    return SimpleNamespace(id=id, state=state, desired=desired)


def build_files(*tasks, size_mib=1024, condition=""):
    executor = Mock(DockerExecutor)
    executor.measure_written_bytes.return_value = size_mib * MIB
    runner = SimpleNamespace(
        tasks={task.id: task for task in tasks},
        executors=SimpleNamespace(find=lambda task: executor, get=lambda task: executor),
        logs=AsyncMock(),
        get_lock=lambda task_id: asyncio.Lock(),
    )
    disks = SimpleNamespace(fault=condition == "full", list_conditions=lambda: condition, check=AsyncMock())
    return ContainerFiles(runner, disks, SimpleNamespace(monotonic_s=lambda: 1.0, sleep=AsyncMock())), executor


async def list_removed(files, executor):
    for _ in range(2):
        await files.update_sizes()
        await files.remove_unneeded()
    return [call.args[0] for call in executor.remove.call_args_list]


@pytest.mark.parametrize(("condition", "ids"), [("", []), ("low", ["stopped"]), ("full", ["running", "stopped"])])
async def test_containers_are_measured_once_and_only_if_their_size_matters(condition, ids):
    tasks = build_task("running", TaskState.RUNNING), build_task("stopped", TaskState.STOPPED, slot=1)
    files, executor = build_files(*tasks, condition=condition)
    assert await list_removed(files, executor) == []
    assert (files.list_large(), executor.measure_written_bytes.call_count) == (dict.fromkeys(ids, 1024 * MIB), len(ids))


@pytest.mark.parametrize(
    ("state", "generation", "size_mib", "removed"),
    [
        (TaskState.RUNNING, 2, 1024, ["old"]),
        (TaskState.RUNNING, 2, 100, []),
        (TaskState.RUNNING, 1, 1024, []),
        (TaskState.STARTING, 2, 1024, []),
    ],
    ids=["replaced", "small", "same template", "may still copy the files"],
)
async def test_a_large_container_is_removed_once_an_update_has_replaced_it(state, generation, size_mib, removed):
    tasks = build_task("old", TaskState.STOPPED), build_task("new", state, generation)
    assert await list_removed(*build_files(*tasks, size_mib=size_mib)) == removed


async def test_a_discarded_container_is_removed_after_its_exit_and_a_failure_is_retried():
    task = build_task("old", TaskState.STOPPING, discards_container=True)
    files, executor = build_files(task, condition="full")
    assert await list_removed(files, executor) == []
    task.state, executor.remove.side_effect = TaskState.STOPPED, [TemporaryError("Docker is busy"), None]
    assert (await list_removed(files, executor), files.list_large()) == (["old", "old"], {})
    files.clock.sleep.assert_awaited_once_with(container_files.REMOVAL_RETRY_S)
