"""Copy files, list processes, describe the image and send signals for the container of a running task."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from posixpath import dirname, normpath

from cloudless.adapters.docker.container_config import container_name
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.executor import DockerExecutor
from cloudless.adapters.docker.running_container import archives, inspection
from cloudless.adapters.grpc.start_message import read_start_message
from cloudless.agent.api.missing_task import build_missing_task_error
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import TaskState
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc.v1 import exec_pb2 as pb

CopyRequests = AsyncIterator[pb.CopyTaskFilesRequest]


async def copy_files(runner: TaskRunner, requests: CopyRequests) -> AsyncGenerator[pb.CopyTaskFilesResponse, None]:
    start = (await read_start_message(requests)).start
    action = f"copy {'to' if start.upload else 'from'} {start.path}"
    async with AsyncExitStack() as stack:
        engine, name = await stack.enter_async_context(_open_container(runner, start.task_id, action))
        stack.enter_context(runner.accesses.track_session(start.task_id))
        status = await archives.stat_path(engine, name, start.path, follow_symlink=start.upload or start.follow_symlink)
        if await archives.is_in_tmpfs(engine, name, status.path):
            raise Conflict(
                f"cannot {action} in task {start.task_id} because Docker cannot copy the files of a tmpfs mount",
                hint="use `exec` with `cat` or `tar` instead",
            )
        if not start.upload and not status.exists:
            raise NotFound(f"the path {status.path} does not exist in task {start.task_id}")
        yield pb.CopyTaskFilesResponse(started=pb.CopyStarted(**status._asdict()))
        if start.upload:
            await _receive_archive(engine, name, status, requests)
        else:
            async with archives.read_archive(engine, name, status.path) as chunks:
                async for chunk in chunks:
                    yield pb.CopyTaskFilesResponse(data=chunk)
    yield pb.CopyTaskFilesResponse(finished=True)


async def list_processes(runner: TaskRunner, task_id: str) -> pb.ListTaskProcessesResponse:
    async with _open_container(runner, task_id, "list the processes") as (engine, name):
        titles, rows = await inspection.list_processes(engine, name)
    return pb.ListTaskProcessesResponse(titles=titles, processes=[pb.TaskProcess(values=row) for row in rows])


async def describe_image(runner: TaskRunner, task_id: str) -> pb.GetTaskImageResponse:
    async with _open_container(runner, task_id, "inspect the image") as (engine, name):
        return pb.GetTaskImageResponse(**(await inspection.describe_image(engine, name))._asdict())


async def send_signal(runner: TaskRunner, task_id: str, signal: str) -> pb.SignalTaskResponse:
    async with _open_container(runner, task_id, f"send {signal} to the main process") as (engine, name):
        await engine.call(lambda client: client.kill(name, signal), about=name)
    return pb.SignalTaskResponse()


@asynccontextmanager
async def _open_container(runner: TaskRunner, task_id: str, action: str) -> AsyncIterator[tuple[Engine, str]]:
    """Yield the engine and the name of a task's container. `action` is worded to follow "cannot"."""
    task = runner.tasks.get(task_id)
    target = runner.starter.find_probe_target(task) if task is not None else None
    if task is None or target is None:
        raise build_missing_task_error(runner, task_id)
    if not isinstance(target.executor, DockerExecutor):
        raise Conflict(f"cannot {action} in task {task_id} because the task is not a container")
    if task.state not in (TaskState.RUNNING, TaskState.STOPPING):
        raise NotFound(f"the container of task {task_id} is not running")
    try:
        yield target.executor.engine, container_name(task_id, task.attempt)
    except EngineApiError as refused:  # Clients would retry this temporary error, but the result would be the same.
        error = NotFound if refused.status in (404, 409) else Conflict
        raise error(f"cannot {action} in task {task_id}: {refused.message}") from refused


async def _receive_archive(engine: Engine, name: str, status: archives.PathStatus, requests: CopyRequests) -> None:
    request = await anext(requests, pb.CopyTaskFilesRequest())
    if not request.HasField("extract"):
        raise InvalidSpec([FieldViolation("extract", "must be the second message of an upload")])
    directory = status.path if status.is_directory else dirname(normpath(status.path))
    chunks = _read_chunks(requests)
    await archives.extract_archive(engine, name, directory, chunks, as_container_user=request.extract.as_task_user)


async def _read_chunks(requests: CopyRequests) -> AsyncIterator[bytes]:
    async for request in requests:
        if request.end_of_data:
            return
        yield request.data
    raise Conflict("the upload ended before the archive was complete")
