"""What became of each line of a project.

Converters read the project through `Line`s and pass a verdict on what they read. A verdict covers all that is below
its path. Whatever has none in the end is refused, so a key that no converter knows cannot be dropped.
"""

from __future__ import annotations

import difflib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from cloudless.core.compose.project import KeyPath, Place, Project, format_path


class Fate(Enum):
    """HONOURED   works as in Compose
    NO_EFFECT  has none on what runs, in Compose either
    DIFFERS    works, with a difference that the user is told
    IGNORED    left out because the user said so
    REFUSED    nothing is deployed until it is changed or ignored
    """

    HONOURED = "honoured"
    NO_EFFECT = "no-effect"
    DIFFERS = "differs"
    IGNORED = "ignored"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class Verdict:
    """`words`: what it has become, or why not and the cure. `field`: of its service's manifest, if it became one."""

    path: KeyPath
    place: Place
    fate: Fate
    words: str
    field: str = ""

    def __str__(self) -> str:
        return f"{self.place}: {format_path(self.path)}: {self.words}"


class Ledger:
    """The verdicts on a project. An `ignored` key is the end of a path: `runtime`, or `web.deploy.resources`."""

    def __init__(self, project: Project, ignored: Sequence[str] = ()) -> None:
        self.project = project
        self._ignored = dict.fromkeys(ignored, False)
        self._verdicts: dict[KeyPath, Verdict] = {}
        self._asked: dict[KeyPath, list[str]] = {}

    @property
    def top(self) -> Line:
        return Line(self, (), self.project.document)

    def open(self, path: KeyPath, value: Any) -> Line:
        """Return the line at a path; one that is to be ignored is not there."""
        self._asked.setdefault(path, [])
        self._asked.setdefault(path[:-1], []).append(str(path[-1]))
        return Line(self, path, None if value is not None and self._ignores(path) else value)

    def note(self, path: KeyPath, fate: Fate, words: str, field: str = "") -> None:
        """Pass a verdict; of two on one path the graver stands."""
        held = self._verdicts.get(path)
        if held is None or list(Fate).index(fate) > list(Fate).index(held.fate):
            self._verdicts[path] = Verdict(path, self.project.place_of(path), fate, words, field)

    def has_verdict(self, path: KeyPath) -> bool:
        return path in self._verdicts

    def refuse_field(self, service: str, field: str, words: str) -> None:
        """Refuse the line that a field of a service's manifest came from, such as `spec.ports[0].publish`."""
        written, field = field, field.removeprefix("spec.")
        own = [one for one in self._verdicts.values() if one.path[:2] == ("services", service) and one.field]
        near = [one for one in own if _is_within(field, one.field)] or [o for o in own if _is_within(o.field, field)]
        # What is wrong with a key of a mapping is told of the whole mapping, and quotes the key.
        cause = max(near, key=lambda one: (f'"{one.path[-1]}"' in words, len(one.field)), default=None)
        self.note(
            cause.path if cause else ("services", service),
            Fate.REFUSED,
            f"becomes {written}, which is refused: {words}",
        )

    def close(self) -> tuple[Verdict, ...]:
        """Refuse what has no verdict, and return all in the order of the files."""
        self._sweep((), self.project.document)
        return tuple(sorted(self._verdicts.values(), key=lambda one: (one.place, format_path(one.path))))

    def list_unused(self) -> tuple[str, ...]:
        """Return the keys to be ignored that the project does not have; `close` comes first."""
        return tuple(key for key, is_used in self._ignored.items() if not is_used)

    def _ignores(self, path: KeyPath) -> bool:
        written = f".{format_path(path)}"
        keys = [key for key in self._ignored if written.endswith(f".{key}")]
        for key in keys:
            self._ignored[key] = True
            self.note(path, Fate.IGNORED, f"is left out by --ignore {key}")
        return bool(keys)

    def _sweep(self, path: KeyPath, value: Any) -> None:
        if path in self._verdicts or (path and self._ignores(path)):
            return
        if path and str(path[-1]).startswith("x-") and path not in self._asked:
            self.note(path, Fate.NO_EFFECT, "is an extension")
        elif path not in self._asked or not isinstance(value, Mapping | list | None):
            known = (key for key in self._asked.get(path[:-1], ()) if key != path[-1] and "." not in key)  # no labels
            near = difflib.get_close_matches(str(path[-1]), sorted(set(known)), 1, 0.85)
            self.note(path, Fate.REFUSED, "is not supported" + "".join(f"; did you mean {one}?" for one in near))
        else:
            for key, inner in _list_children(value):
                self._sweep((*path, key), inner)


@dataclass(frozen=True, slots=True)
class Line:
    """A value of the project. One that is not there has the value None, and takes no verdict."""

    ledger: Ledger
    path: KeyPath
    value: Any

    def __getitem__(self, key: str) -> Line:
        return self.ledger.open((*self.path, key), self.value.get(key) if isinstance(self.value, Mapping) else None)

    def __iter__(self) -> Iterator[Line]:
        """Yield the items of a list or the entries of a mapping; an entry that is null is an empty mapping."""
        for key, value in _list_children(self.value):
            line = self.ledger.open((*self.path, key), {} if value is None else value)
            if line:
                yield line

    def __bool__(self) -> bool:
        return self.value is not None

    @property
    def key(self) -> str:
        return str(self.path[-1])

    def having(self, value: Any) -> Line:
        """Return the same line with a value that was read from it."""
        return replace(self, value=value)

    def honour(self, words: str, field: str = "") -> None:
        self._note(Fate.HONOURED, words, field)

    def pass_over(self, why: str) -> None:
        self._note(Fate.NO_EFFECT, why)

    def differ(self, how: str, field: str = "") -> None:
        self._note(Fate.DIFFERS, how, field)

    def refuse(self, why: str) -> None:
        self._note(Fate.REFUSED, why)

    def allow(self, *values: object, otherwise: str) -> None:
        """Honour a value that says what is so anyway, and refuse any other."""
        if self.value in values:
            self.honour("is always so")
        else:
            self.refuse(otherwise)

    def _note(self, fate: Fate, words: str, field: str = "") -> None:
        if self:
            self.ledger.note(self.path, fate, words, field)


def _list_children(value: Any) -> list[tuple[str | int, Any]]:
    if isinstance(value, Mapping):
        return list(value.items())
    return list(enumerate(value)) if isinstance(value, list) else []


def _is_within(inner: str, outer: str) -> bool:
    return inner == outer or inner.startswith((f"{outer}.", f"{outer}["))
