"""Validate the settings of the autopilot, which manages the etcd membership automatically."""

from __future__ import annotations

from cloudless.core.model import AutopilotRecord
from cloudless.errors import FieldViolation

VOTERS_LIMIT = 7
"""The maximum that etcd recommends. More voters slow down every write without a practical benefit."""

# Each entry is (field, minimum, maximum).
_BOUNDS: tuple[tuple[str, float, float], ...] = (
    ("dead_after_s", 5, 30 * 86_400),
    ("stabilization_s", 0, 3_600),
    ("min_quorum", 1, VOTERS_LIMIT),
    ("learner_stall_s", 10, 86_400),
    ("catch_up_lag_max", 1, 1_000_000),
    ("catch_up_stable_s", 0, 3_600),
    ("voters_max", 1, VOTERS_LIMIT),
)


def check_autopilot(record: AutopilotRecord) -> list[FieldViolation]:
    """Validate the autopilot settings and return all validation errors."""
    problems = []
    for field, minimum, maximum in _BOUNDS:
        value = getattr(record, field)
        if not minimum <= value <= maximum:  # Also rejects NaN.
            problems.append(FieldViolation(field, f"must be from {minimum:g} to {maximum:g}, not {value:g}"))
    if not problems and record.min_quorum > record.voters_max:
        problems.append(FieldViolation("min_quorum", f"must not exceed `voters_max` ({record.voters_max})"))
    return problems
