"""Map a validation problem to the line of the manifest text that caused it."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

import yaml

from cloudless.core.manifest.declarations import SPEC
from cloudless.core.manifest.fields.declaration import locate_fields
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.text.field_reader import to_camel
from cloudless.errors import FieldViolation

_Loader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_ALIASES = {alias: located.field.name for located in locate_fields(SPEC) for alias in located.field.aliases}
_INDEX = re.compile(r"\[(\d+)\]\.?")
_BETWEEN_JSON_DOCUMENTS = re.compile(r"\s*(?:---\s*)?")


class SourceLines:
    """The positions of the values in a text that `load_documents` has accepted."""

    def __init__(self, text: str) -> None:
        self._documents = _compose(text)

    def find_line(self, document_index: int, problem: FieldViolation) -> int:
        """Return the line of the problem's field. If the field is omitted, return the line of its closest parent.

        Lines start at 1. The result is 0 if the position is unknown.
        """
        if document_index >= len(self._documents):
            return 0
        node, path = self._documents[document_index], problem.field
        line: int = node.start_mark.line
        while path and (step := _find_child(node, path)):
            line, node, path = step
        name = ReasonCode.INVALID_KEY.find_subject(problem.reason_code)
        if not path and isinstance(node, yaml.MappingNode):
            lines = (key.start_mark.line for key, _ in node.value if key.value == name)
            line = next(lines, line)
        return line + 1


def _find_child(node: yaml.Node, path: str) -> tuple[int, yaml.Node, str] | None:
    """Follow the first step of `path`, and return the child's line, the child and the remaining path."""
    if isinstance(node, yaml.SequenceNode) and (index := _INDEX.match(path)) and int(index[1]) < len(node.value):
        item = node.value[int(index[1])]
        return item.start_mark.line, item, path[index.end() :]
    if not isinstance(node, yaml.MappingNode):
        return None
    # The keys of `env` or `sysctls` can contain dots, so the longest matching key is the right one.
    matches = (
        (key.start_mark.line, value, path[len(name) :].removeprefix("."))
        for key, value in node.value
        if isinstance(key.value, str)
        for name in (key.value, _ALIASES.get(to_camel(key.value), to_camel(key.value)))
        if name and (path == name or path.startswith((f"{name}.", f"{name}[")))
    )
    return min(matches, key=lambda match: len(match[2]), default=None)


def _compose(text: str) -> list[yaml.Node]:
    try:
        return list(yaml.compose_all(text, Loader=_Loader))
    except yaml.YAMLError:
        pass
    try:
        return [node for document in _split_json(text) for node in yaml.compose_all(document, Loader=_Loader)]
    except (yaml.YAMLError, ValueError):
        return []


def _split_json(text: str) -> Iterator[str]:
    """Yield each document of a JSON sequence as YAML. Leading line breaks preserve the line numbers."""
    position = 0
    while position < len(text.rstrip()):
        start = _BETWEEN_JSON_DOCUMENTS.match(text, position).end()  # type: ignore[union-attr]
        _, position = json.JSONDecoder().raw_decode(text, start)
        yield "\n" * text.count("\n", 0, start) + text[start:position].replace("\t", " ")
