"""Change values in YAML text, and keep the comments and the formatting of everything else.

PyYAML provides the positions of the nodes. Each step changes one node, and the text is then parsed again. Changing an
anchored node also changes its aliases. Changing an alias or a merged entry overrides it only in that place.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import yaml

from cloudless.core.compose.resolve.scalars import parse_plain_scalar

_Loader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_NEEDS_NO_QUOTES = re.compile(r"(?!(?i:y|n|yes|no|on|off|true|false|null)$)[A-Za-z_/][\w./=-]*", re.ASCII)
_BOM = "\ufeff"
_MISSING = object()


@dataclass(frozen=True, slots=True)
class _Verbatim:
    """Unquoted text that keeps its spelling, such as the number `1.10`."""

    text: str


@dataclass(slots=True)
class _Node:
    """`value` includes the merged entries of a mapping, and `keys` and `children` do not."""

    event: Any
    start: int
    end: int
    value: Any = None
    keys: list[_Node] = field(default_factory=list)
    children: list[_Node] = field(default_factory=list)


class YamlEditor:
    """Edit the first document of a valid Compose file. Numbers and booleans are read as opaque values."""

    def __init__(self, text: str) -> None:
        self._prefix = _BOM if text.startswith(_BOM) else ""
        self._newline = next((newline for newline in ("\r\n", "\n", "\r") if newline in text), "\n")
        self._load(re.sub(r"\r\n?", "\n", text.removeprefix(_BOM)))

    @property
    def text(self) -> str:
        return self._prefix + self._text.replace("\n", self._newline)

    def read(self, *path: str) -> Any:
        value = self._root.value
        for key in path:
            value = value.get(key) if isinstance(value, dict) else None
        return value

    def write(self, *path: str, value: Any) -> None:
        """Raises ValueError if the layout of the text prevents the change."""
        value = _normalize(value)
        for _ in range(len(repr((self.read(*path), value)))):  # Every step corrects at least one character.
            if self.read(*path) == value:
                return
            self._change_first_difference(self._root, _with_value(self._root.value, path, value))
        raise ValueError(f"the YAML of {'.'.join(path)} has an unsupported layout")

    def _load(self, text: str) -> None:
        self._text, events = text, yaml.parse(text, Loader=_Loader)
        try:
            self._root = self._build(next(event for event in events if isinstance(event, yaml.NodeEvent)), events, {})
        except (yaml.YAMLError, KeyError) as error:
            raise ValueError("the change would break a YAML alias or the syntax of the file") from error

    def _build(self, event: Any, events: Iterator[Any], anchors: dict[Any, Any]) -> _Node:
        node = _Node(event, event.start_mark.index, event.end_mark.index)
        if isinstance(event, yaml.AliasEvent):
            node.value = anchors[event.anchor]
        elif isinstance(event, yaml.ScalarEvent):
            value = event.value if event.style or event.tag else parse_plain_scalar(event.value)
            node.value = value if isinstance(value, str | None) else _Verbatim(event.value)
            node.end = node.start + len(self._text[node.start : node.end].rstrip("\n"))
        else:
            while not isinstance(last := next(events), yaml.CollectionEndEvent):
                node.children.append(self._build(last, events, anchors))
            node.end = last.end_mark.index if event.flow_style and last.end_mark else node.children[-1].end
            node.value = [child.value for child in node.children]
            if isinstance(event, yaml.MappingStartEvent):
                _complete_mapping(node)
        anchors[event.anchor] = node.value
        return node

    def _change_first_difference(self, node: _Node, value: Any) -> None:
        if isinstance(node.event, yaml.AliasEvent) and isinstance(node.value, dict):
            self._splice(node.start, node.end, f"{{<<: *{node.event.anchor}}}")
        elif node.keys and isinstance(value, dict):
            self._change_mapping(node, value)
        elif node.children and isinstance(value, list):
            self._change_sequence(node, value)
        else:
            self._replace(node, value)

    def _change_mapping(self, node: _Node, entries: dict[Any, Any]) -> None:
        keys = [key.value for key in node.keys]
        key = next(key for key in entries | node.value if entries.get(key, _MISSING) != node.value.get(key, _MISSING))
        if key not in keys:
            self._append(node, {key: entries.get(key, _Verbatim("!reset null"))})
        elif key in entries:
            self._change_first_difference(node.children[keys.index(key)], entries[key])
        else:
            self._delete(node, keys.index(key))

    def _change_sequence(self, node: _Node, items: list[Any]) -> None:
        common = min(len(items), len(node.value))
        index = next((index for index in range(common) if items[index] != node.value[index]), common)
        if index == len(node.value):
            self._append(node, [items[index]])
        elif len(items) < len(node.value) or node.value[index + 1 : index + 2] == [items[index]]:
            self._delete(node, index)
        else:
            self._change_first_difference(node.children[index], items[index])

    def _replace(self, node: _Node, value: Any) -> None:
        prefix = " " if node.start == node.end and self._text[node.start - 1] != " " else ""
        if node.event.anchor and not isinstance(node.event, yaml.AliasEvent):
            prefix += f"&{node.event.anchor} "
        self._splice(node.start, node.end, prefix + _format_inline(value))

    def _append(self, node: _Node, addition: Any) -> None:
        end = node.children[-1].end
        if node.event.flow_style:
            self._splice(end, end, f", {_format_inline(addition)[1:-1]}")
        else:
            end, indent = self._find_line_end(end), " " * len(self._get_line_prefix(self._find_entry(node, 0)))
            self._splice(end, end, "".join(f"\n{indent}{line}" for line in _format_block(addition)))

    def _delete(self, node: _Node, index: int) -> None:
        start, end = self._find_entry(node, index), node.children[index].end
        if node.event.flow_style:
            if comma := re.match(r"\s*, ?", self._text[end:]):
                end += comma.end()
            elif self._text[:start].rstrip(" ").endswith(","):
                start = self._text.rindex(",", 0, start)
            self._splice(start, end, "")
        elif len(node.children) == 1:
            empty, previous_end = "{}" if node.keys else "[]", len(self._text[:start].rstrip())
            if "#" in self._get_line_prefix(previous_end):
                self._splice(start, end, f"  {empty}")
            else:
                self._splice(previous_end, end, f" {empty}")
        elif (prefix := self._get_line_prefix(start)).strip():  # The line starts with the dash of a sequence.
            self._splice(start, end, "")
        else:
            self._splice(start - len(prefix) - 1, self._find_line_end(end), "")

    def _find_entry(self, node: _Node, index: int) -> int:
        """Return the position at which an entry starts, including its key or its dash."""
        start = (node.keys or node.children)[index].start
        return start if node.keys or node.event.flow_style else self._text.rindex("-", 0, start)

    def _get_line_prefix(self, position: int) -> str:
        return self._text[:position].rpartition("\n")[2]

    def _find_line_end(self, position: int) -> int:
        return f"{self._text}\n".index("\n", position)

    def _splice(self, start: int, end: int, replacement: str) -> None:
        self._load(self._text[:start] + replacement + self._text[end:])


def _complete_mapping(node: _Node) -> None:
    node.keys, node.children = node.children[::2], node.children[1::2]
    for key in node.keys:
        key.value = getattr(key.event, "value", key.value)
    own = {key.value: child for key, child in zip(node.keys, node.children, strict=True)}
    merged = own.pop("<<").value if "<<" in own else []
    sources = reversed(merged if isinstance(merged, list) else [merged])
    node.value = {key: value for source in sources for key, value in source.items() if key not in own}
    node.value |= {key: child.value for key, child in own.items() if getattr(child.event, "tag", "") != "!reset"}


def _with_value(mapping: Any, path: tuple[str, ...], value: Any) -> Any:
    if not path:
        return value
    mapping = mapping or {}
    return {**mapping, path[0]: _with_value(mapping.get(path[0]), path[1:], value)}


def _normalize(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _normalize(child) for key, child in value.items()}
    if isinstance(value, list | tuple):
        return list(map(_normalize, value))
    return _Verbatim(str(value).lower()) if isinstance(value, int | float) else value


def _format_block(collection: Any) -> Iterator[str]:
    if isinstance(collection, list):
        yield from (f"- {_format_inline(item)}" for item in collection)
        return
    for key, value in collection.items():
        if value and isinstance(value, dict | list):
            yield f"{_format_inline(key)}:"
            yield from (f"  {line}" for line in _format_block(value))
        else:
            yield f"{_format_inline(key)}: {_format_inline(value)}"


def _format_inline(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_format_inline(key)}: {_format_inline(child)}" for key, child in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_format_inline, value)) + "]"
    if not isinstance(value, str):
        return "null" if value is None else str(value.text)
    if _NEEDS_NO_QUOTES.fullmatch(value):
        return value
    return yaml.safe_dump(value, default_style='"', width=sys.maxsize, allow_unicode=True).rstrip("\n")
