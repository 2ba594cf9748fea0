"""Parse the arguments of `compose cp`, and select the tasks to copy to or from."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from cloudless.client.compose.deployed_project import DeployedProject
from cloudless.client.compose.service_tasks.selection import ServiceTask, get_running_replicas, list_active_tasks
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.project_workloads import get_service_name
from cloudless.errors import AgentUnreachable, Conflict, UserError

STREAM = "-"
"""The local path that selects a tar archive on standard input or standard output."""


class CopyArguments(NamedTuple):
    service: str
    container_path: str
    local_path: str
    is_upload: bool


def parse_arguments(source: str, destination: str) -> CopyArguments:
    """Raises UserError unless exactly one of the arguments has the form SERVICE:PATH."""
    (source_service, source_path), (target_service, target_path) = map(_split_service, (source, destination))
    if source_service and target_service:
        raise UserError(
            "cannot copy between two services",
            hint="use a pipe: `cloudless compose cp SERVICE:PATH - | cloudless compose cp - SERVICE:DIRECTORY`",
        )
    if not (source_service or target_service) or not source_path or not target_path:
        raise UserError(
            "one argument must be SERVICE:PATH, and the other argument must be a local path",
            hint="for example, run `cloudless compose cp web:/etc/hosts .`",
        )
    if target_service:
        return CopyArguments(target_service, target_path, source_path, is_upload=True)
    return CopyArguments(source_service, source_path, target_path, is_upload=False)


def select_tasks(
    client: Client, deployed: DeployedProject, arguments: CopyArguments, index: int | None, *, with_one_offs: bool
) -> list[ServiceTask]:
    """Return every running replica for an upload, or the first one for a download. Raises NotFound or Conflict."""
    one_offs = [workload for workload in deployed.one_offs if get_service_name(workload) == arguments.service]
    candidates = list_active_tasks(client, one_offs) if with_one_offs and index is None else []
    tasks = [entry for entry in candidates if entry.task.state == "RUNNING"]
    workload = deployed.select([arguments.service])[arguments.service]
    if not tasks or any(entry.task.state == "RUNNING" for entry in list_active_tasks(client, [workload])):
        tasks = [*get_running_replicas(client, workload, index), *tasks]
    if arguments.is_upload and arguments.local_path == STREAM and len(tasks) > 1:
        raise Conflict(
            f"cannot copy standard input to {len(tasks)} containers of service {arguments.service}, because the input "
            "can be read only once",
            hint="select a replica with --index, or copy a local path",
        )
    return tasks if arguments.is_upload else tasks[:1]


def require_reachable_replicas(replicas: Iterable[ServiceTask]) -> None:
    """Raise AgentUnreachable if an upload to all replicas has skipped a task that may be running."""
    if unreachable := [entry.id for entry in replicas if entry.task.state == "UNKNOWN"]:
        raise AgentUnreachable(
            f"the files were not copied to container {', '.join(unreachable)} because its node or Docker is "
            "unavailable",
            hint="run `cloudless status` to see why the node is unavailable, or select a replica with --index",
        )


def _split_service(argument: str) -> tuple[str, str]:
    """Split SERVICE:PATH. A local path may contain a colon if the path starts with `/` or `.`."""
    service, colon, path = argument.partition(":")
    return (service, path) if colon and not argument.startswith(("/", ".")) else ("", argument)
