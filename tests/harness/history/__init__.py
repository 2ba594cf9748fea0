"""Was every answer a cluster gave one that a single, never failing machine could have given?

`records` is what is known (what clients saw, what the store's own history holds), `checker` the judgement. Pure.
"""

from tests.harness.history.checker import check_history
from tests.harness.history.records import (
    Action,
    CallOutcome,
    Consistency,
    Fault,
    History,
    LeaderWrite,
    LogEvent,
    Operation,
    Violation,
)

__all__ = [
    "Action",
    "CallOutcome",
    "Consistency",
    "Fault",
    "History",
    "LeaderWrite",
    "LogEvent",
    "Operation",
    "Violation",
    "check_history",
]
