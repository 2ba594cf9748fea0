"""The manifest of one service while it is being written. What is put into it is noted as the fate of its line."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.names import name_object


class Draft:
    """`service` is the line that names the service, `name` that of its workload."""

    def __init__(self, service: Line) -> None:
        self.service = service
        self.name = name_object(service.key)
        self.spec: dict[str, Any] = {}

    def __getitem__(self, key: str) -> Line:
        return self.service[key]

    def put(self, field: str, value: object, *lines: Line) -> None:
        """Set a field, as in `resources.limits.cpu`."""
        *parents, name = field.split(".")
        self._reach(parents)[name] = value
        _honour(field, lines)

    def copy(self, field: str, line: Line) -> None:
        """Set a field to the value of a line, if that is there."""
        if line:
            self.put(field, line.value, line)

    def add(self, field: str, item: object, *lines: Line) -> str:
        """Add an item to a list, unless it is there. Return its field."""
        *parents, name = field.split(".")
        items = self._reach(parents).setdefault(name, [])
        if item not in items:
            items.append(item)
        added = f"{field}[{items.index(item)}]"
        _honour(added, lines)
        return added

    def enter(self, field: str, key: str, value: object, line: Line) -> None:
        """Set a key of a mapping; the key may have dots."""
        self._reach(field.split("."))[key] = value
        _honour(f"{field}.{key}", (line,))

    def overlay(self, line: Line, parents: tuple[str, ...] = ()) -> None:
        """Lay fields over those that are there: mappings are merged, all else is replaced."""
        for entry in line:
            into = self._reach(list(parents))
            if isinstance(entry.value, Mapping) and isinstance(into.get(entry.key), dict):
                self.overlay(entry, (*parents, entry.key))
            else:
                into[entry.key] = line.value[entry.key]
                _honour(".".join((*parents, entry.key)), (entry,))

    def _reach(self, names: list[str]) -> dict[str, Any]:
        held = self.spec
        for name in names:
            held = held.setdefault(name, {})
        return held


def _honour(field: str, lines: tuple[Line, ...]) -> None:
    for line in lines:
        line.honour(f"becomes spec.{field}", field)
