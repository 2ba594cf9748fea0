"""Update and store the run history of a workload.

Every write requires that the history and the workload are unchanged. A run's task is created in the same transaction,
so a repeated or stale decision cannot start a run twice.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model.run import Run, RunHistory
from cloudless.core.orchestration.runs.status import (
    find_current_step,
    find_first_unsuccessful,
    find_last_result,
    find_rolled_back_step,
)
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View, Workload, record_unchanged

HISTORY_MAX = 20
CONCURRENT_RUNS_MAX = 10


def append_run(history: RunHistory, run: Run) -> RunHistory:
    """Add a run and give it the next number."""
    number = history.runs[-1].number + 1 if history.runs else 1
    return replace(history, runs=(*history.runs, replace(run, number=number)))


def update_run(history: RunHistory, updated: Run) -> RunHistory:
    return replace(history, runs=tuple(updated if run.number == updated.number else run for run in history.runs))


def store_history(view: View, workload: Workload, history: RunHistory, change: Change) -> Change:
    """Extend a change so that it also stores the history. Old entries are dropped unless a decision depends on them."""
    ref = history.namespace, history.workload
    steps = find_current_step(history, workload.record), find_rolled_back_step(history, workload.record)
    kept = (*history.runs[-HISTORY_MAX:], find_last_result(history), find_first_unsuccessful(history), *steps)
    runs = tuple(run for run in history.runs if run.active or run in kept)
    preconditions = (
        *change.preconditions,
        record_unchanged(view, keys.runs(*ref)),
        Precondition(keys.workload(*ref), workload.mod_revision),
    )
    put = PutRecord(keys.runs(*ref), replace(history, runs=runs))
    return replace(change, puts=(*change.puts, put), preconditions=tuple(dict.fromkeys(preconditions)))
