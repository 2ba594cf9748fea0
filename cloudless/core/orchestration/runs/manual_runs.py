"""Validate a user's request for a run, and add the run to the history. The leader then starts the run.

A schedule's timeout and overlap policy apply, so `SKIP` rejects the request while a run is active. A run with its own
arguments neither causes nor clears the problem `run-failed`.
"""

from __future__ import annotations

from cloudless.core import keys
from cloudless.core.model import WorkloadRecord
from cloudless.core.model.run import OverlapPolicy, Run, RunHistory, RunTrigger
from cloudless.core.orchestration.runs.history import CONCURRENT_RUNS_MAX, append_run, store_history
from cloudless.core.orchestration.runs.results import START_TIMEOUT_S
from cloudless.core.orchestration.runs.run_tasks import has_exclusive_data
from cloudless.core.orchestration.runs.status import read_history
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View, Workload
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict, FieldViolation, InvalidSpec

ARGS_BYTES_MAX = 4_096


def plan_manual_run(view: View, workload: Workload, args: tuple[str, ...], now_ms: int) -> tuple[int, Change]:
    """Return the number of the new run and the change that requests it. Raises InvalidSpec or Conflict."""
    record, history = workload.record, read_history(view, workload.record)
    if len(" ".join(args).encode()) > ARGS_BYTES_MAX or any("\0" in argument for argument in args):
        raise InvalidSpec(
            [FieldViolation("args", f"must not exceed {ARGS_BYTES_MAX} bytes or contain a null character")]
        )
    _require_runnable(view, record)
    _require_no_overlap(record, history)
    run = Run(
        trigger=RunTrigger.MANUAL,
        args=args,
        created_at_ms=now_ms,
        rollout=record.rollout_generation,
        while_stopped=not record.spec.replicas,
        timeout_s=START_TIMEOUT_S,
    )
    history = append_run(history, run)
    return history.runs[-1].number, store_history(view, workload, history, Change(reason="request a run"))


def _require_runnable(view: View, record: WorkloadRecord) -> None:
    name = qualified(record.namespace, record.name)
    if record.deleted_at_ms:
        raise Conflict(f"cannot run workload {name}, because it is being deleted")
    if keys.runs(record.namespace, record.name) in view.quarantined:
        raise Conflict(
            f"cannot run workload {name}, because its run history cannot be read",
            hint="run `cloudless cluster status` to see the record",
        )
    has_replicas = any(task.active and not task.desired.run for task in tasks_of(view, record.namespace, record.name))
    if has_replicas and record.spec.replicas and has_exclusive_data(view, record):
        raise Conflict(
            f"cannot run workload {name}, because a replica is using a volume that allows only one task at a time",
            hint=f"use `cloudless workload exec {name} -- COMMAND`, or scale the workload to 0 first",
        )


def _require_no_overlap(record: WorkloadRecord, history: RunHistory) -> None:
    name, schedule = qualified(record.namespace, record.name), record.spec.schedule
    active = [run for run in history.runs if run.active]
    if len(active) >= (1 if schedule and schedule.overlap is OverlapPolicy.SKIP else CONCURRENT_RUNS_MAX):
        runs = f"run {active[0].number} is" if len(active) == 1 else f"{len(active)} runs are"
        raise Conflict(
            f"cannot run workload {name}, because {runs} still active",
            hint=f"run `cloudless workload runs {name}` to see the progress, or `cloudless task stop` to end a run",
        )
