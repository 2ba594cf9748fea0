"""Whether all that is stored before an upgrade is finished is known to the release of the feature level.

That release keeps a field that it does not know, and leads on without it.
"""

from __future__ import annotations

import dataclasses
import functools
import json
from collections.abc import Iterator, Mapping
from typing import Any

from cloudless import __version__
from cloudless.core.versions import level_of
from tests.architecture.tree import ROOT
from tests.harness.sim.checkers import Checker
from tests.harness.sim.events import Stored

REPORTED = frozenset(f"TaskObserved.{name}" for name in ("access_mark", "was_ready", "progress"))
"""Facts that agents report at every level. A leader that ignores them behaves as its own release always has."""


class KnownFields(Checker):
    """No record is of a kind, and has anything but the default in a field, that came after the feature level."""

    def on_Stored(self, stored: Stored) -> None:
        level = self.world.surroundings.feature_level
        if level == level_of(__version__):
            return
        known = read_known(level) | REPORTED
        for transition in stored.transitions:
            if transition.after is not None and (newer := list_paths(transition.after) - known):
                raise self.refuse(f"r{stored.revision} sets {', '.join(sorted(newer))}")


@functools.cache
def read_known(level: str) -> frozenset[str]:
    """Return all kinds and fields of records as the release of that level stores them, and members of enumerations."""
    told = json.loads((ROOT / f"tests/architecture/records-{level}.0.json").read_text(encoding="utf-8"))
    paths = {path for kind, one in told.items() if "record" in one for path in _walk(one["record"], kind)}
    return frozenset(paths.union(*(one for one in told.values() if "record" not in one)))


def _walk(written: Any, at: str) -> Iterator[str]:
    yield at
    if isinstance(written, list):
        yield from _walk(written[0], at)
    elif isinstance(written, dict):
        for name, one in written.items():
            yield from _walk(one, at if name.startswith("key-") else f"{at}.{name}")


def list_paths(record: Any) -> frozenset[str]:
    """Return the record's kind and the fields that are set in it."""
    return frozenset(_set_in(record, type(record).__name__))


def _set_in(value: Any, at: str) -> Iterator[str]:
    yield at
    if dataclasses.is_dataclass(value):
        for field in dataclasses.fields(value):
            held = getattr(value, field.name)
            default = field.default_factory() if callable(field.default_factory) else field.default
            if field.name != "unknown_fields" and held != default:
                yield from _set_in(held, f"{at}.{field.name}")
    elif isinstance(value, tuple | Mapping):
        for one in value.values() if isinstance(value, Mapping) else value:
            yield from _set_in(one, at)
