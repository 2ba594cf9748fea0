"""Read and validate the scheduler settings."""

from __future__ import annotations

from cloudless.core.model import SchedulerRecord
from cloudless.core.state.cluster_view import View, find_record
from cloudless.errors import FieldViolation

WEIGHTS = ("pack", "balance", "affinity", "locality", "reliability", "cost", "network")
DEFAULT_BALANCE = 50
"""A new cluster stores this weight. Clusters without stored settings keep the defaults of `SchedulerRecord`."""
SCHEDULER_WEIGHT_MAX = 1_000
REBALANCE_AFTER_S = (5, 86_400)
"""The allowed range of `rebalance_after_s`.

The minimum gives a reconnected agent time to report its tasks (see `orchestration.reconcile_policy`).
"""


def get_scheduler_settings(view: View) -> SchedulerRecord:
    """Return the stored scheduler settings, or the defaults if none are stored."""
    return find_record(view, SchedulerRecord) or SchedulerRecord()


def spreads_projects(view: View) -> bool:
    """Return whether the scheduler applies `node_load` and `project_services`."""
    return get_scheduler_settings(view).balance > 0


def validate_scheduler_settings(record: SchedulerRecord) -> list[FieldViolation]:
    """Validate the scheduler settings and return a list of validation errors."""
    problems = [
        FieldViolation(field, f"must be from 0 to {SCHEDULER_WEIGHT_MAX}, not {getattr(record, field)}")
        for field in WEIGHTS
        if not 0 <= getattr(record, field) <= SCHEDULER_WEIGHT_MAX
    ]
    if not problems and record.pack and record.balance:
        problems.append(
            FieldViolation("balance", "cannot be used together with `pack`; set either `balance` or `pack` to 0")
        )
    min_s, max_s = REBALANCE_AFTER_S
    if record.rebalance_after_s and not min_s <= record.rebalance_after_s <= max_s:
        allowed = f"must be 0 (never) or from {min_s} to {max_s} seconds"
        problems.append(FieldViolation("rebalance_after_s", f"{allowed}, not {record.rebalance_after_s}"))
    return problems
