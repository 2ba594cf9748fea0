"""Collect the errors and warnings for a Compose project so that they can be reported together."""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.compose.project import KeyPath, SourceLocation, format_path
from cloudless.core.compose.resolve.document_tree import Node
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import FieldViolation, InvalidSpec

LOCATIONS_MAX = 3


class Diagnostics:
    """A deduplicated collection of errors and warnings for a Compose project.

    The same message for the same line is reported only once, even if several YAML aliases refer to that line. A
    warning is reported once for the whole project.

    `set_variables` are the referenced variables that have a value, and `required_variables` have a reference
    without a default. `definitions` come from the project's env files.
    """

    def __init__(self) -> None:
        self.set_variables: set[str] = set()
        self.required_variables: set[str] = set()
        self.definitions: dict[str, Node] = {}
        self._errors: dict[tuple[SourceLocation, KeyPath, str], tuple[SourceLocation, KeyPath, str]] = {}
        self._warnings: dict[str, list[tuple[SourceLocation, KeyPath]]] = {}
        self._unset_variables: dict[str, SourceLocation] = {}

    @property
    def warnings(self) -> tuple[str, ...]:
        merged = (
            build_problem(*sources[0], message + format_repetitions(str(place) for place, _ in sources))
            for message, sources in self._warnings.items()
        )
        return tuple(map(str, (*self._describe_unset_variables(), *merged)))

    def add_error(self, place: SourceLocation, path: KeyPath, message: str) -> None:
        self._errors.setdefault((place, path[-1:], message), (place, path, message))

    def warn(self, place: SourceLocation, path: KeyPath, message: str) -> None:
        self._warnings.setdefault(message, []).append((place, path))

    def add_unset_variable(self, place: SourceLocation, name: str) -> None:
        self._unset_variables.setdefault(name, place)

    def list_errors(self) -> list[tuple[SourceLocation, KeyPath, str]]:
        """Return the location, key path and message of each error, in source order."""
        return sorted(self._errors.values(), key=lambda error: error[0])

    def raise_problems(self) -> None:
        """Raise InvalidSpec with the collected errors in source order, if there are any errors."""
        if self._errors:
            raise InvalidSpec([build_problem(*error) for error in self.list_errors()])

    def _describe_unset_variables(self) -> list[FieldViolation]:
        if not (names := list(self._unset_variables)):
            return []
        subject = f"the variable {names[0]} is" if len(names) == 1 else f"the variables {', '.join(names)} are"
        return [build_problem(self._unset_variables[names[0]], (), f"{subject} not set; defaulting to an empty string")]


def format_repetitions(occurrences: Iterable[str]) -> str:
    """Return a suffix that lists the occurrences after the first one, or "" if there are none."""
    others = list(dict.fromkeys(occurrences))[1:]
    more = f" and {len(others) - LOCATIONS_MAX} more" if len(others) > LOCATIONS_MAX else ""
    return f" (also {', '.join(others[:LOCATIONS_MAX])}{more})" if others else ""


def build_problem(place: SourceLocation, path: KeyPath, message: str) -> FieldViolation:
    field = ": ".join(part for part in (str(place), format_path(path)) if part)
    return FieldViolation(escape_controls(field), escape_controls(message))
