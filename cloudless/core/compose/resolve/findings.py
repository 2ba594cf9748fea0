"""What is wrong with a project, and what is only worth a warning: collected, so that all is told at once."""

from __future__ import annotations

from cloudless.core.compose.project import KeyPath, Place, format_path
from cloudless.core.text.controls import show_controls
from cloudless.errors import InvalidSpec, Problem


class Findings:
    """The same words on the same line are told once, however many aliases lead there."""

    def __init__(self) -> None:
        self._problems: dict[tuple[Place, KeyPath, str], Problem] = {}
        self._warnings: dict[tuple[Place, KeyPath, str], Problem] = {}

    @property
    def warnings(self) -> tuple[str, ...]:
        return tuple(map(str, self._warnings.values()))

    def refuse(self, place: Place, path: KeyPath, words: str) -> None:
        self._problems.setdefault((place, path[-1:], words), build_problem(place, path, words))

    def warn(self, place: Place, path: KeyPath, words: str) -> None:
        self._warnings.setdefault((place, path[-1:], words), build_problem(place, path, words))

    def raise_problems(self) -> None:
        """Raise InvalidSpec if anything was refused, in the order of the lines."""
        if self._problems:
            raise InvalidSpec([self._problems[key] for key in sorted(self._problems, key=lambda key: key[0])])


def build_problem(place: Place, path: KeyPath, words: str) -> Problem:
    field = ": ".join(part for part in (str(place), format_path(path)) if part)
    return Problem(show_controls(field), show_controls(words))
