"""The values of a Compose file, each with the line that it came from.

Nodes are never changed, so an alias or an `extends` shares them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from cloudless.core.compose.project import KeyPath, Place

NOWHERE = Place("", 0)
"""The place of what a default has added."""


class Mark(Enum):
    """RESET     takes away what earlier files say, and is nothing itself
    OVERRIDE  replaces what earlier files say
    BLANK     a key without a value, where one is needed: an earlier file has to have it
    """

    RESET = "!reset"
    OVERRIDE = "!override"
    BLANK = "blank"


@dataclass(frozen=True, slots=True)
class Node:
    """`value` is a scalar, a list of nodes, or a dict of them; the `place` of an entry is that of its key.

    `written`: a scalar as it was typed. Messages quote only this, because `value` may be that of a variable.
    `is_plain`: it was typed without quotes. `relative`: what a path was before it was made absolute.
    `is_unknown`: the schema does not have its key, so it is passed on as it is.
    """

    value: Any
    place: Place = NOWHERE
    written: str = ""
    is_plain: bool = False
    mark: Mark | None = None
    relative: str = ""
    is_unknown: bool = False

    def __getitem__(self, key: str) -> Node:
        """Return an entry; one that is not there has the value None."""
        return self.entries.get(key, _ABSENT)

    def __contains__(self, key: str) -> bool:
        return key in self.entries

    @property
    def entries(self) -> Mapping[str, Node]:
        return self.value if isinstance(self.value, dict) else {}

    @property
    def items(self) -> list[Node]:
        return self.value if isinstance(self.value, list) else []

    def having(self, value: Any) -> Node:
        return replace(self, value=value)

    def part(self, value: Any) -> Node:
        """Return a node for something that was read out of this one."""
        return Node(value, self.place, self.written)

    def spell_out(self, **parts: Any) -> Node:
        """Return the long form of a short one; parts that are None are left out."""
        said = {key: one for key, one in parts.items() if one is not None}
        return self.having({key: one if isinstance(one, Node) else self.part(one) for key, one in said.items()})

    def put(self, key: str, node: Node) -> Node:
        return self.having({**self.entries, key: node})

    def without(self, *keys: str) -> Node:
        return self.having({key: node for key, node in self.entries.items() if key not in keys})

    def with_defaults(self, **defaults: Any) -> Node:
        missing = {key: Node(value) for key, value in defaults.items() if key not in self}
        return self.having({**self.entries, **missing})

    def to_plain(self) -> Any:
        if isinstance(self.value, dict):
            return {key: node.to_plain() for key, node in self.value.items()}
        return [node.to_plain() for node in self.value] if isinstance(self.value, list) else self.value

    def walk(self, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Node]]:
        """Yield all that is below this node."""
        children: list[tuple[str | int, Node]] = [*self.entries.items(), *enumerate(self.items)]
        for key, node in children:
            yield (*path, key), node
            yield from node.walk((*path, key))


_ABSENT = Node(None)
