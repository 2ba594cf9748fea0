"""Injected bugs in schedules and runs."""

from __future__ import annotations

from tests.simulation.mutation import Mutation, Patch

_RUNS = "cloudless.core.orchestration.runs"


def _bug(name: str, target: str, old: str, new: str) -> Mutation:
    checkers = ("DueTimesKept", "RunsExecutedOnce")
    return Mutation(f"schedules: {name}", (Patch(target, old, new),), checkers, seeds_max=300, schedules=True)


SCHEDULE_BUGS = (
    _bug("missed due times are not recorded", f"{_RUNS}.due_times:_skip_missed", "last_missed_ms is None", "True"),
    _bug("no run is made up", f"{_RUNS}.due_times:_advance", "if reason := ", "if reason := is_catch_up * MISSED or "),
    _bug(
        "every missed run is made up",
        f"{_RUNS}.due_times:_advance",
        "handled_until_ms, now_ms)",
        "handled_until_ms, min(now_ms, history.next_due_ms))",
    ),
    _bug(
        "a clock that moves backward repeats due times",
        f"{_RUNS}.due_times:_activate",
        "== identity",
        "== identity and history.handled_until_ms <= now_ms",
    ),
    _bug("the time zone is ignored", f"{_RUNS}.due_times:_advance", "schedule.time_zone", "''"),
    # With a seconds field, cronsim drops a time in the skipped hour and doubles a time in the repeated hour.
    _bug(
        "daylight saving time is ignored",
        "cloudless.core.cron:Cron.due_times",
        "self.expression",
        "'0 ' + self.expression",
    ),
    _bug(
        "a stopping run counts as ended",
        f"{_RUNS}.status:list_live_run_tasks",
        "task.ended or",
        "task.ended or not task.wanted or",
    ),
    _bug(
        "a failed run is repeated",
        f"{_RUNS}.results:_record_exit",
        "state=RunState.FAILED",
        "state=RunState.PENDING, task_id=''",
    ),
    _bug(
        "the history is written without a precondition",
        f"{_RUNS}.history:store_history",
        "record_unchanged(view, keys.runs(*ref)),",
        "",
    ),
)
