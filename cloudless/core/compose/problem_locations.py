"""Map the validation problems of converted manifests to lines of the Compose file."""

from __future__ import annotations

from cloudless.core.compose.compose_terms import to_compose_terms
from cloudless.core.compose.convert.conversion_report import SettingResult
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.conversion import format_source_line
from cloudless.errors import FieldViolation


def locate_problem(conversion: Conversion, service: str, problem: FieldViolation, field: str = "") -> FieldViolation:
    """Return a problem whose field is the source line of `problem`, or the service if the line is unknown.

    `field` is a path below `spec` that overrides the field of the problem.
    """
    cause = find_cause(conversion, service, field or problem.field)
    place = format_source_line(cause) if cause else f"services.{service}"
    return FieldViolation(place, describe_problem(cause, problem), problem.workload, problem.reason_code)


def describe_problem(cause: SettingResult | None, problem: FieldViolation) -> str:
    """Return the message of a problem in Compose terms. `cause` is the result of `find_cause`."""
    if cause is not None:
        return cause.describe_problem(problem.field, problem.message)
    return to_compose_terms(str(FieldViolation(problem.field.rpartition(": ")[2], problem.message)))


def find_cause(conversion: Conversion, service: str, field: str) -> SettingResult | None:
    """Return the result of the Compose setting that a manifest field was converted from."""
    path = field.rpartition(": ")[2].removeprefix("spec.") + "."  # a field may start with "document 2: "
    results = (result for result in conversion.results if result.path[:2] == ("services", service) and result.field)
    matches = [result for result in results if path.startswith((f"{result.field}.", f"{result.field}["))]
    return max(matches, key=lambda result: len(result.field), default=None)
