"""The YAML of a Compose file as nodes that know their lines.

PyYAML only parses: its own values are those of YAML 1.1, where `no` is false and `22:22` is 1342. Anchors, merge keys,
`!reset` and `!override` are read; a key that is given twice is refused, and so is what aliases would blow up.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

import yaml

from cloudless.core.compose.project import KeyPath, Place
from cloudless.core.compose.resolve.findings import Findings
from cloudless.core.compose.resolve.scalars import read_plain
from cloudless.core.compose.resolve.tree import Mark, Node
from cloudless.core.text.suspects import find_cause, find_invisible

DEPTH_MAX = 64
VALUES_MAX = 200_000
"""Of a file, with each alias counted as all that it stands for, and a long text as several."""
_CHARACTERS_A_VALUE = 100
_MERGE = "<<"
_YAML = "tag:yaml.org,2002:"
_MARKS = {mark.value: mark for mark in (Mark.RESET, Mark.OVERRIDE)}
_TEXT_TAGS = ("!", f"{_YAML}str")
_VALUE_TAGS = tuple(_YAML + kind for kind in ("int", "float", "bool", "null", "map", "seq", "merge", "timestamp"))

_Loader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


def parse_documents(text: str, file: str, findings: Findings) -> list[Node] | None:
    """Return the documents of a file; None if it cannot be read, which is then among the findings."""
    try:
        documents = _Builder(yaml.parse(text, Loader=_Loader), file, findings).build_documents()
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        line = mark.line + 1 if mark else 0
        cause = find_cause(text, line) if mark else find_cause(text)
        problem = getattr(error, "problem", None) or getattr(error, "reason", "")
        cure = cause or "check the indentation, and put a value that has `: `, ` #` or begins with a sign in quotes"
        findings.refuse(Place(file, line), (), f"is not readable as YAML: {problem}; {cure}")
        return None
    except _Unreadable as error:
        findings.refuse(error.args[0], (), error.args[1])
        return None
    if any(isinstance(one.value, str) for one in documents) and (cause := find_cause(text)):
        findings.refuse(Place(file, 0), (), cause)
        return None
    return documents


class _Unreadable(ValueError):
    """A place, and why nothing after it is read."""


@dataclass(frozen=True, slots=True)
class _Anchored:
    node: Node
    values: int
    height: int


class _Builder:
    def __init__(self, events: Iterator[Any], file: str, findings: Findings) -> None:
        self._events = events
        self._file = file
        self._findings = findings
        self._anchors: dict[str, _Anchored] = {}
        self._values = 0
        self._deepest = 0

    def build_documents(self) -> list[Node]:
        return [self._build(event, ()) for event in self._events if isinstance(event, yaml.NodeEvent)]

    def _build(self, event: Any, path: KeyPath) -> Node:
        place = Place(self._file, event.start_mark.line + 1)
        if isinstance(event, yaml.AliasEvent):
            return self._follow(str(event.anchor), place, path)
        values, deepest, self._deepest = self._values, self._deepest, 0
        self._count(1 + len(getattr(event, "value", "")) // _CHARACTERS_A_VALUE, len(path), place)
        if event.tag and event.tag not in (*_MARKS, *_TEXT_TAGS, *_VALUE_TAGS):
            self._findings.refuse(
                place, path, "has a tag other than !reset and !override: if the ! is text, use quotes"
            )
        if isinstance(event, yaml.ScalarEvent):
            is_plain = event.tag in _VALUE_TAGS or (not event.style and event.tag not in _TEXT_TAGS)
            node = Node(read_plain(event.value) if is_plain else event.value, place, event.value, is_plain)
        elif isinstance(event, yaml.SequenceStartEvent):
            node = Node([self._build(one, (*path, index)) for index, one in enumerate(self._list_inner())], place)
        else:
            node = Node(self._build_entries(path), place)
        node = replace(node, mark=_MARKS[event.tag]) if event.tag in _MARKS else node
        if event.anchor:
            self._anchors[event.anchor] = _Anchored(node, self._values - values, self._deepest - len(path))
        self._deepest = max(deepest, self._deepest)
        return node

    def _build_entries(self, path: KeyPath) -> dict[str, Node]:
        entries: dict[str, Node] = {}
        for event in self._list_inner():
            key = self._build(event, (*path, "?"))
            name, inner = key.written, (*path, key.written)
            node = replace(self._build(next(self._events), inner), place=key.place)
            if isinstance(key.value, dict | list):
                raise _Unreadable(key.place, "has a key that is no text: fill in a {{ template }}, or use quotes")
            if strange := find_invisible(name[:1]):
                raise _Unreadable(key.place, f"is indented with {strange}")
            if name in entries:
                cure = "write `<<: [*a, *b]`" if name == _MERGE else "keep one"
                self._findings.refuse(key.place, inner, f"is given in line {entries[name].place.line} already: {cure}")
            else:
                entries[name] = node
        return {**self._read_merged(entries.pop(_MERGE), path), **entries} if _MERGE in entries else entries

    def _read_merged(self, merged: Node, path: KeyPath) -> dict[str, Node]:
        """Return the entries that `<<` brings; of several mappings the first counts."""
        entries: dict[str, Node] = {}
        for source in merged.value if isinstance(merged.value, list) else [merged]:
            if not isinstance(source.value, dict):
                self._findings.refuse(merged.place, (*path, _MERGE), "must be a mapping or a list of them, like *name")
            entries |= {key: node for key, node in source.entries.items() if key not in entries}
        return entries

    def _follow(self, anchor: str, place: Place, path: KeyPath) -> Node:
        if anchor not in self._anchors:
            raise _Unreadable(place, "has an alias whose &anchor does not end above it: if the * is text, use quotes")
        anchored = self._anchors[anchor]
        self._count(anchored.values, len(path) + anchored.height, place)
        return anchored.node

    def _list_inner(self) -> Iterator[Any]:
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            yield event

    def _count(self, values: int, depth: int, place: Place) -> None:
        self._values += values
        self._deepest = max(self._deepest, depth)
        if self._values > VALUES_MAX:
            raise _Unreadable(place, f"comes to more than {VALUES_MAX} values with its aliases: use fewer")
        if depth > DEPTH_MAX:
            raise _Unreadable(place, f"is nested deeper than {DEPTH_MAX} levels: use fewer")
