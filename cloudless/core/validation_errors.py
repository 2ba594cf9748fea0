"""Collect the errors of several validation steps, so that a user can fix all problems before trying again."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from cloudless.errors import Conflict, Denied, FieldViolation, InvalidSpec, UserError


class ValidationErrors:
    """The errors of one request, in the order of the validation steps.

    The combined error has the class of the first error, which determines the status code and the exit code.
    """

    def __init__(self) -> None:
        self._errors: list[UserError] = []
        self._problems: list[FieldViolation] = []

    def __len__(self) -> int:
        return len(self._errors)

    def add(self, error: UserError, workload: str = "", field: str = "") -> None:
        """Record an error. `workload` (`namespace/name`) and `field` apply if the error does not specify them."""
        self._errors.append(error)
        for problem in error.problems or [FieldViolation(field, error.message, reason_code=error.reason_code)]:
            self._problems.append(replace(problem, workload=problem.workload or workload))

    @contextmanager
    def collect(self, workload: str = "", field: str = "") -> Iterator[None]:
        """Record a validation error that the `with` block raises, and continue after the block."""
        try:
            yield
        except (InvalidSpec, Conflict, Denied) as error:
            self.add(error, workload, field)

    def raise_if_any(self) -> None:
        if not self._errors:
            return
        first = self._errors[0]
        hint = "; ".join(dict.fromkeys(error.hint for error in self._errors if error.hint))
        if isinstance(first, InvalidSpec):
            raise InvalidSpec(self._problems, hint=hint)
        message = "; ".join(dict.fromkeys(error.message for error in self._errors))
        raise type(first)(message, hint=hint, problems=self._problems).with_reason(first.reason_code)
