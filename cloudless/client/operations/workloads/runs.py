"""Start a run of a workload, wait for it, and list the run history."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.workloads.rollouts import get_rollout
from cloudless.client.operations.workloads.wait_causes import WaitCauses
from cloudless.client.transport.rpc_catalog import LIST_RUNS, START_RUN
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import NotFound, RolloutFailed
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.run_pb2 import ListRunsRequest, ListRunsResponse, RunStatus, StartRunRequest

ACTIVE_STATES = ("PENDING", "RUNNING", "UNKNOWN")


def start_run(client: Client, namespace: str, name: str, args: Sequence[str] = (), *, request_id: str = "") -> int:
    """Request a run and return its number. `args` replace the workload's arguments. Raises NotFound or Conflict."""
    request = StartRunRequest(options=WriteOptions(request_id=request_id), namespace=namespace, name=name, args=args)
    return client.call(START_RUN, request).number


def list_runs(client: Client, namespace: str, name: str, *, read: ReadOptions | None = None) -> ListRunsResponse:
    return client.call(LIST_RUNS, ListRunsRequest(read=read, namespace=namespace, name=name))


def get_run(client: Client, namespace: str, name: str, number: int, *, read: ReadOptions | None = None) -> RunStatus:
    for run in list_runs(client, namespace, name, read=read).runs:
        if run.number == number:
            return run
    raise NotFound(
        f"the history of workload {namespace}/{name} contains no run {number}",
        hint=f"run `cloudless workload runs {namespace}/{name}` to list the recent runs",
    )


def wait_for_run(client: Client, namespace: str, name: str, number: int, timeout_s: float) -> RunStatus:
    """Wait until a run has ended, whatever its result. Raises WaitTimeout."""
    causes = WaitCauses(timeout_s)

    def poll() -> tuple[bool, RunStatus, str]:
        run = get_run(client, namespace, name, number)
        if run.state == "PENDING" and run.message:
            causes.check(get_rollout(client, namespace, name), run.message)
        progress = f"run {number} is {run.state.lower()}" + (f" as task {run.task_id}" if run.task_id else "")
        return run.state not in ACTIVE_STATES, run, ": ".join(filter(None, (progress, escape_controls(run.message))))

    return wait_for(poll, timeout_s, f"finished: run {number} of {namespace}/{name}")


def require_success(namespace: str, name: str, run: RunStatus) -> None:
    if run.state != "SUCCEEDED":
        raise RolloutFailed(
            f"run {run.number} of workload {namespace}/{name} did not succeed: {escape_controls(run.message)}",
            hint=f"run `cloudless workload runs {namespace}/{name}` to see the history",
        )
