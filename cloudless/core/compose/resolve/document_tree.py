"""Represent a parsed Compose file as a tree whose nodes record their source lines.

Nodes are immutable, so YAML aliases and `extends` can share them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from cloudless.core.compose.project import KeyPath, SourceLocation

NO_LOCATION = SourceLocation("", 0)
"""The location of values that come from defaults instead of a file."""


class MergeMark(Enum):
    """A marker that controls how a node is merged with earlier files.

    RESET     Removes the value from earlier files and sets no value itself.
    OVERRIDE  Replaces the value from earlier files.
    BLANK     A key that requires a value but has none. An earlier file must supply the value.
    """

    RESET = "!reset"
    OVERRIDE = "!override"
    BLANK = "blank"


@dataclass(frozen=True, slots=True)
class Node:
    """A value in a Compose file, together with its source location.

    - `value`: a scalar, a list of nodes or a dict of nodes.
    - `place`: the source location. For a mapping entry, this is the location of its key.
    - `source_text`: the scalar as it appears in the file. Messages quote only this text, because `value` may come from
      a variable.
    - `is_plain`: whether the scalar is unquoted.
    - `relative`: the original path, before it was made absolute.
    - `is_unknown`: whether the key is missing from the schema, in which case the value is passed through unchanged.
    - `empty_variables`: the variables that were replaced with an empty string in the value.
    """

    value: Any
    place: SourceLocation = NO_LOCATION
    source_text: str = ""
    is_plain: bool = False
    mark: MergeMark | None = None
    relative: str = ""
    is_unknown: bool = False
    empty_variables: tuple[str, ...] = ()

    def __getitem__(self, key: str) -> Node:
        """Return the child node for `key`, or a node with the value None if the key is absent."""
        return self.entries.get(key, _ABSENT)

    def __contains__(self, key: str) -> bool:
        return key in self.entries

    @property
    def entries(self) -> Mapping[str, Node]:
        return self.value if isinstance(self.value, dict) else {}

    @property
    def items(self) -> list[Node]:
        return self.value if isinstance(self.value, list) else []

    def with_value(self, value: Any) -> Node:
        return replace(self, value=value)

    def derive(self, value: Any) -> Node:
        """Return a copy of this YAML node with a different value. The source location and source text are preserved."""
        return Node(value, self.place, self.source_text, empty_variables=self.empty_variables)

    def expand(self, **parts: Any) -> Node:
        """Expand a short-syntax value to a mapping of the given fields. Fields that are None are omitted."""
        present = {key: value for key, value in parts.items() if value is not None}
        return self.with_value(
            {key: value if isinstance(value, Node) else self.derive(value) for key, value in present.items()}
        )

    def put(self, key: str, node: Node) -> Node:
        return self.with_value({**self.entries, key: node})

    def without(self, *keys: str) -> Node:
        return self.with_value({key: node for key, node in self.entries.items() if key not in keys})

    def with_defaults(self, **defaults: Any) -> Node:
        missing = {key: Node(value) for key, value in defaults.items() if key not in self}
        return self.with_value({**self.entries, **missing})

    def to_plain(self) -> Any:
        if isinstance(self.value, dict):
            return {key: node.to_plain() for key, node in self.value.items()}
        return [node.to_plain() for node in self.value] if isinstance(self.value, list) else self.value

    def walk(self, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Node]]:
        """Yield every descendant of this node together with its key path."""
        children: list[tuple[str | int, Node]] = [*self.entries.items(), *enumerate(self.items)]
        for key, node in children:
            yield (*path, key), node
            yield from node.walk((*path, key))


_ABSENT = Node(None)
