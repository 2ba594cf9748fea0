"""Inspect and control rollouts, and wait for them to finish."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Literal

from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.tasks.failed_task_logs import report_last_output
from cloudless.client.operations.timeouts import OngoingWork
from cloudless.client.operations.workloads.dry_run_warnings import warn_about_workload
from cloudless.client.operations.workloads.queries import explain_workload
from cloudless.client.operations.workloads.rollout_watch import RolloutWatch
from cloudless.client.operations.workloads.wait_causes import WaitCauses
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import GET_ROLLOUT, LIST_REVISIONS, UPDATE_ROLLOUT
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.task_counts import format_task_counts
from cloudless.errors import CloudlessError, FieldViolation, InvalidSpec, RolloutFailed, WaitTimeout
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.objects_pb2 import RestartCondition
from cloudless.rpc.v1.workload_pb2 import (
    ApplyResult,
    GetRolloutRequest,
    GetRolloutResponse,
    ListRevisionsRequest,
    Revision,
    RolloutAction,
    UpdateRolloutRequest,
    Workload,
)

RolloutControl = Literal["pause", "resume", "promote", "undo"]
AWAITING_PROMOTION = "awaiting-promotion"
PAUSED = "paused"
"""The reasons of `RolloutOutcome` for a rollout that continues only at a user's request."""


@dataclass(frozen=True, slots=True)
class RolloutTarget:
    """The rollout to wait for, identified by `rollout`, and the template `generation` that it deploys."""

    namespace: str
    name: str
    rollout: int
    generation: int

    @property
    def qualified_name(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def awaited(self) -> int:
        """The generation that started the rollout. A workload that was never updated was started by generation 1."""
        return max(self.rollout, 1)


def get_rollout(client: Client, namespace: str, name: str, *, read: ReadOptions | None = None) -> GetRolloutResponse:
    """Return the status of a workload's latest rollout. Raises NotFound."""
    return client.call(GET_ROLLOUT, GetRolloutRequest(read=read, namespace=namespace, name=name))


def list_revisions(client: Client, namespace: str, name: str, *, read: ReadOptions | None = None) -> list[Revision]:
    """Return the current and previous templates of a workload, newest first."""
    return list(client.call(LIST_REVISIONS, ListRevisionsRequest(read=read, namespace=namespace, name=name)).revisions)


def update_rollout(
    client: Client, namespace: str, name: str, action: RolloutControl, *, to_generation: int = 0, request_id: str = ""
) -> Workload:
    """Pause, resume, promote or undo a rollout. `to_generation` selects the template that `undo` restores."""
    request = UpdateRolloutRequest(
        options=WriteOptions(request_id=request_id),
        namespace=namespace,
        name=name,
        action=RolloutAction.Value(f"ROLLOUT_ACTION_{action.upper()}"),
        to_generation=to_generation,
    )
    return _send_update(client, request)


def restart_workload(
    client: Client,
    namespace: str,
    name: str,
    *,
    new_values: bool = False,
    accepted: Collection[str] = (),
    request_id: str = "",
) -> Workload:
    """Start a rollout that replaces all tasks of a workload.

    With `new_values`, the tasks use the latest secrets and configuration files, even after a rollback.
    """
    request = UpdateRolloutRequest(
        options=WriteOptions(request_id=request_id),
        namespace=namespace,
        name=name,
        action=RolloutAction.ROLLOUT_ACTION_RESTART,
        new_values=new_values,
        accepted_risks=accepted,
    )
    return _send_update(client, request)


def _send_update(client: Client, request: UpdateRolloutRequest) -> Workload:
    response = client.call(UPDATE_ROLLOUT, request)
    for warning in response.warnings:
        warn_about_workload(request.namespace, request.name, warning)
    return response.workload


def wait_applied(client: Client, result: ApplyResult, timeout_s: float, *, until: Collection[str] = ()) -> str:
    """Wait for the rollout that an apply has started. See `wait_rolled_out`."""
    applied = result.generation if result.action == "changed" else 0
    return wait_rolled_out(client, result.namespace, result.name, timeout_s, applied, until=until)


def wait_rolled_out(
    client: Client, namespace: str, name: str, timeout_s: float, applied: int = 0, *, until: Collection[str] = ()
) -> str:
    """Wait until a rollout finishes, and return a summary of the task counts. A rollout is finished when all tasks run
    the newest template and are ready, and the surplus tasks have stopped or are on unreachable nodes.

    `applied` is the generation that was just applied, if any. Raises RolloutFailed if the rollout fails, is rolled back
    or is superseded, or if the tasks failed permanently. Raises WaitTimeout with the reason why the rollout is still
    pending, at the timeout or as soon as only a user can end the wait. If only the termination of old tasks is pending
    at the timeout, the wait succeeds with a warning.

    If `until` contains AWAITING_PROMOTION or PAUSED, the wait also succeeds in that phase once enough tasks are ready.
    The summary then says how to continue.
    """
    goal: RolloutTarget | None = None
    response = GetRolloutResponse()
    watch = RolloutWatch(client, namespace, timeout_s)
    causes = WaitCauses(timeout_s)

    def poll() -> tuple[bool, str, str]:
        nonlocal goal, response
        watch.start_round([name])
        response = watch.read(name, goal.awaited if goal else applied)
        record = response.workload.record
        if goal is None:
            superseded = 0 < applied < record.rollout_generation
            rollout, generation = (
                (applied, applied) if superseded else (record.rollout_generation, record.task_generation)
            )
            goal = RolloutTarget(namespace, name, rollout, generation)
        done, missing = check_rollout(response, goal)
        if response.outcome.reason in until and _has_enough_tasks(response):
            return True, missing, ""
        if response.ongoing_work and not done:
            return False, "", OngoingWork(f"{goal.qualified_name}: {response.ongoing_work}")
        missing = missing if done else causes.check(response, missing)
        return done, format_task_counts(response.workload.summary), f"{goal.qualified_name}: {missing}"

    try:
        return wait_for(poll, timeout_s, f"rolled out: {namespace}/{name}", lambda: watch.blocked_s)
    except (RolloutFailed, WaitTimeout) as error:
        if isinstance(error, WaitTimeout) and is_only_stopping(response):
            warn_about_stopping(response)
            return format_task_counts(response.workload.summary)
        if isinstance(error, WaitTimeout) and (error.needs_user or response.ongoing_work):
            raise
        if response.blocked_by:
            report_last_output(client, namespace, response.blocked_by)
        elif goal is not None:
            report_last_output(client, namespace, name, goal.generation)
        if isinstance(error, RolloutFailed):
            raise
        raise _explain_timeout(client, namespace, name, error, timeout_s) from None


def _has_enough_tasks(response: GetRolloutResponse) -> bool:
    summary = response.workload.summary
    return summary.ready + summary.completed >= summary.desired


def wait_completed(client: Client, namespace: str, name: str, timeout_s: float) -> str:
    """Wait until all tasks of a job have succeeded, and return a summary of the task counts.

    Raises InvalidSpec if the restart policy always restarts tasks, RolloutFailed if a task failed permanently, and
    WaitTimeout if the timeout expires.
    """

    job = f"{namespace}/{name}"
    log_source = name
    watch = RolloutWatch(client, namespace, timeout_s)
    causes = WaitCauses(timeout_s)

    def poll() -> tuple[bool, str, str]:
        nonlocal log_source
        watch.start_round([name])
        response = watch.read(name)
        workload, log_source = response.workload, response.blocked_by or name
        condition, summary = workload.record.spec.restart_policy.condition, workload.summary
        if workload.record.spec.HasField("schedule"):
            raise InvalidSpec(
                [FieldViolation("schedule", "a workload with a schedule never completes")],
                hint=f"run `cloudless workload run {job}` to start a run and wait for it",
            )
        if RestartCondition.Name(condition).endswith("_ALWAYS"):
            message = (
                "the restart policy of a job must be ON_FAILURE or NEVER; with ALWAYS, the job's tasks never complete"
            )
            raise InvalidSpec([FieldViolation("restartPolicy.policy", message)])
        raise_if_blocked(response)
        if summary.state == "FAILED":
            raise RolloutFailed(
                f"tasks of job {namespace}/{name} failed and will not be restarted ({format_task_counts(summary)})",
                hint=f"run `cloudless workload logs {job}` to see why, or `cloudless workload restart {job}` "
                "to run the job again",
            )
        if summary.state == "COMPLETED":
            return True, format_task_counts(summary), ""
        progress = "; ".join((f"{job}: {summary.completed} of {summary.desired} completed", *response.hindrances))
        return False, "", causes.check(response, progress)

    try:
        return wait_for(poll, timeout_s, f"completed: {namespace}/{name}", lambda: watch.blocked_s)
    except (RolloutFailed, WaitTimeout):
        report_last_output(client, namespace, log_source)
        raise


def check_rollout(response: GetRolloutResponse, goal: RolloutTarget) -> tuple[bool, str]:
    """Return whether a rollout has succeeded, and a description of any remaining work.

    Raises RolloutFailed if the rollout has failed.
    """
    outcome = response.outcome
    if outcome.generation != goal.awaited:  # The first response is read before the goal is known.
        from cloudless.rpc.rollout_outcome import build_outcome  # slow to import, because it loads the planners

        outcome = build_outcome(response, goal.qualified_name, goal.awaited)
    if outcome.state == "failed":
        raise RolloutFailed(outcome.message, hint=outcome.hint)
    return outcome.state == "succeeded", outcome.message


def is_only_stopping(response: GetRolloutResponse) -> bool:
    """Return whether all replicas are ready, and all other tasks have been asked to stop but have not stopped yet.

    A grace period can be longer than the timeout of a wait, so this state is not an error. The result is false for a
    workload that is scaled to zero, because the caller then relies on the workload's volumes being unused.
    """
    summary = response.workload.summary
    return response.outcome.reason == "stopping" and summary.desired > 0 and summary.active <= summary.desired


def warn_about_stopping(response: GetRolloutResponse) -> None:
    record = response.workload.record
    tasks = "1 old task is" if response.surplus == 1 else f"{response.surplus} old tasks are"
    warn(f"workload {record.namespace}/{record.name} is ready, but {tasks} still stopping")


def raise_if_blocked(response: GetRolloutResponse) -> None:
    """Raise RolloutFailed if the new tasks of a workload cannot start.

    This happens if they depend on a failed workload or would start a second database server.
    """
    if response.blocked_by or response.second_server:
        record = response.workload.record
        name = f"{record.namespace}/{record.name}"
        reason = response.second_server or "; ".join(response.hindrances)
        raise RolloutFailed(f"{name}: {reason}", hint=f"run `cloudless workload explain {name}`")


def _explain_timeout(client: Client, namespace: str, name: str, timeout: WaitTimeout, timeout_s: float) -> WaitTimeout:
    """Add the reason why a rollout is stalled to a timeout error. The reason is requested from the cluster."""
    try:
        explanation = explain_workload(client, namespace, name).verdict
    except CloudlessError:
        return timeout
    return WaitTimeout(
        f"the rollout of workload {namespace}/{name} did not finish within {timeout_s:g} s: {explanation}",
        hint=f"run `cloudless workload explain {namespace}/{name}`",
    )
