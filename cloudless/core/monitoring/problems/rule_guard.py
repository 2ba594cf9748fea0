"""Isolate the rules from each other, so that an exception in one rule cannot hide the other problems."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import ParamSpec, TypeVar

from cloudless.core.monitoring.cluster_problem import ERROR, ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem, join_names

RULE_FAILED = "rule-failed"
_P = ParamSpec("_P")
_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class RuleGuard:
    """Records exceptions in `errors`, by the name of the rule. If `errors` is None, exceptions propagate."""

    errors: dict[str, Exception] | None = None

    def run(self, rule: Callable[_P, Iterable[_T]], *args: _P.args, **kwargs: _P.kwargs) -> list[_T]:
        """Return the results that the rule yields before it ends or fails."""
        results: list[_T] = []
        try:
            results.extend(rule(*args, **kwargs))
        except Exception as error:
            if self.errors is None:
                raise
            self.errors[rule.__name__.lstrip("_")] = error
        return results


UNGUARDED = RuleGuard()


def report_failed_rules(errors: Mapping[str, Exception]) -> ClusterProblem:
    """The messages of the exceptions are omitted, because they can name objects of any namespace."""
    rules = [f"{name} ({type(errors[name]).__name__})" for name in sorted(errors)]
    return build_problem(
        RULE_FAILED,
        "",
        f"the list of problems is incomplete because of an internal error in {join_names(rules)}",
        "Read the coordinator's log, and report the error with the archive that `cloudless cluster debug` creates. "
        "No all-clears are sent while this problem lasts.",
        severity=ERROR,
    )
