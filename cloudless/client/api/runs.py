"""The public API for the scheduled, manual and pre-deploy runs of workloads."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.session import SessionBound
from cloudless.client.api.timestamps import to_datetime
from cloudless.client.operations.workloads import runs
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1 import run_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """A snapshot of one run of a workload.

    Attributes:
        namespace: The namespace of the workload.
        workload: The name of the workload.
        number: The number of the run, which increases with each run of the workload.
        trigger: `SCHEDULE`, `MANUAL` or `PRE_DEPLOY`.
        state: `PENDING`, `RUNNING`, `UNKNOWN`, `SUCCEEDED`, `FAILED`, `TIMED_OUT`, `STOPPED` or `SKIPPED`.
        message: The reason why the run is waiting, was skipped or did not succeed.
        task_id: The task of the run, or `None` if there is no task. Pass it to `tasks.logs` to read the output.
        exit_code: The exit code of the command, or `None` if the command has not exited.
        created_at: The time at which the run was added to the history.
        started_at: The time at which the command started, or `None`.
        finished_at: The time at which the run ended, or `None`.
    """

    namespace: str
    workload: str
    number: int
    trigger: str
    state: str
    message: str
    task_id: str | None
    exit_code: int | None
    created_at: datetime
    started_at: datetime | None
    finished_at: datetime | None


class Runs(SessionBound):
    """The runs of workloads. A `name` argument is the name of a workload."""

    def start(self, name: str, args: Sequence[str] = (), *, namespace: str | None = None) -> Run:
        """Run a workload once, now. The method does not wait for the run.

        Args:
            args: Replace the workload's `args` for this run. Its `command` or the image's entrypoint is kept.

        Raises:
            NotFound: The workload does not exist.
            Conflict: The run may not overlap with an active run, or a replica is using an exclusive volume.
            InvalidSpec: `args` is a single string, or is too long.
        """
        if isinstance(args, str):
            raise InvalidSpec([FieldViolation("args", "must be a list of arguments, not a single string")])
        with self._session.operation() as client:
            namespace, name = self._session.split_name(name, namespace)
            number = runs.start_run(client, namespace, name, args)
            return _to_run(namespace, name, runs.get_run(client, namespace, name, number))

    def wait(self, run: Run, *, timeout: float = 3600.0) -> Run:
        """Wait until a run has succeeded, and return its final state.

        Raises:
            RolloutFailed: The run failed, timed out, or was stopped or skipped. `list` returns its exit code.
            NotFound: The workload was deleted, or its history no longer contains the run.
            WaitTimeout: The run has not ended after `timeout`. It continues.
        """
        with self._session.operation() as client:
            ended = runs.wait_for_run(client, run.namespace, run.workload, run.number, timeout)
        runs.require_success(run.namespace, run.workload, ended)
        return _to_run(run.namespace, run.workload, ended)

    def list(self, name: str, *, namespace: str | None = None) -> tuple[Run, ...]:
        """Return the recent runs of a workload, oldest first.

        Raises:
            NotFound: The workload does not exist.
        """
        with self._session.operation() as client:
            namespace, name = self._session.split_name(name, namespace)
            return tuple(_to_run(namespace, name, run) for run in runs.list_runs(client, namespace, name).runs)


def _to_run(namespace: str, workload: str, run: run_pb2.RunStatus) -> Run:
    return Run(
        namespace=namespace,
        workload=workload,
        number=run.number,
        trigger=run.trigger,
        state=run.state,
        message=run.message,
        task_id=run.task_id or None,
        exit_code=run.exit_code if run.HasField("exit_code") else None,
        created_at=to_datetime(run.created_at_ms),
        started_at=to_datetime(run.started_at_ms) if run.started_at_ms else None,
        finished_at=to_datetime(run.finished_at_ms) if run.finished_at_ms else None,
    )
