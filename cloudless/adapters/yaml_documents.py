"""Manifests as text: YAML or JSON, one or several documents, read without trusting them.

JSON has a reader of its own, ten times as fast, for programs that write much; what it does not take as it is
(and JSON may hold oddities that are no manifest) is left to the YAML reader, which says what is wrong with it.

Refuses what could cost more than its size suggests: aliases (a few lines can stand for billions of
values), deep nesting, more text than `TEXT_BYTES_MAX`, more values than a coordinator can read without
neglecting its lease; tags, for which a manifest has no use; and duplicate keys, which YAML would drop in
silence. Everything else is the strict parser's business (`core.manifest`).

Values below a key `env` stay as they were typed (`Typed`): a program is to read `022` and `NO` as they stand there.
"""

from __future__ import annotations

import json
import re
from typing import Any

import yaml

from cloudless.core.text.suspects import find_cause
from cloudless.core.text.typed import Typed
from cloudless.errors import InvalidSpec, Problem, TooLarge

TEXT_BYTES_MAX = 1 << 20
DEPTH_MAX = 32
DOCUMENTS_MAX = 200
NUMBER_LENGTH_MAX = 64
KEY_DIGITS_MAX = 18
"""Longer numbers can be chosen so that a dictionary takes quadratic time for them."""
SHOWN_MAX = 60
VALUES_MAX = 20_000
"""Keys, values, lists and mappings together: about 0.1 s to read."""

ENV = "env"
_TYPED = "tag:cloudless,typed:"
_YAML = "tag:yaml.org,2002:"

_Loader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_Dumper: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)


class _StrictLoader(_Loader):  # type: ignore[misc]
    """A safe loader that refuses duplicate keys."""

    def construct_mapping(self, node: Any, deep: bool = False) -> dict[Any, Any]:
        seen = set()
        for key_node, value_node in node.value:
            if key_node.value == ENV and isinstance(value_node, yaml.MappingNode):
                _keep_typed(value_node)
            if key_node.tag == "tag:yaml.org,2002:merge":
                raise _refusal("merge keys (<<) are not allowed", key_node)
            key = (
                key_node.tag,
                getattr(key_node, "value", None) if isinstance(key_node, yaml.ScalarNode) else id(key_node),
            )
            if key in seen:
                raise _refusal(f"the key {str(key_node.value)[:SHOWN_MAX]!r} is given twice", key_node)
            if key_node.tag == "tag:yaml.org,2002:int" and len(key_node.value) > KEY_DIGITS_MAX:
                raise _refusal(f"a key that is a number of {len(key_node.value)} digits", key_node)
            seen.add(key)
        mapping: dict[Any, Any] = super().construct_mapping(node, deep=deep)
        return mapping

    def construct_number(self, node: Any) -> object:
        """A number, but none in base 60 (YAML 1.1's 1:30), which takes quadratic time to read and nobody means."""
        text: str = node.value
        if ":" in text:
            return text
        if len(text) > NUMBER_LENGTH_MAX:
            raise _refusal(f"a number of {len(text)} digits", node)
        is_integer = node.tag == "tag:yaml.org,2002:int"
        number: object = self.construct_yaml_int(node) if is_integer else self.construct_yaml_float(node)
        return number

    def construct_typed(self, kind: str, node: Any) -> str:
        """The text itself, and what 0.1 made of the `kind` that YAML takes it for; nothing of what that refused."""
        text: str = node.value
        if kind == "bool":
            return Typed(text, "true" if self.bool_values[text.lower()] else "false")
        if kind in ("int", "float") and ":" not in text and len(text) <= NUMBER_LENGTH_MAX:
            number = self.construct_yaml_int(node) if kind == "int" else self.construct_yaml_float(node)
            return Typed(text, str(number)) if abs(number) < float("inf") else text
        return text


def _keep_typed(variables: Any) -> None:
    for _, node in variables.value:
        kind = node.tag.removeprefix(_YAML)
        if isinstance(node, yaml.ScalarNode) and kind not in ("str", "null"):
            node.tag = _TYPED + kind


for _tag in ("int", "float"):
    _StrictLoader.add_constructor(f"{_YAML}{_tag}", _StrictLoader.construct_number)
_StrictLoader.add_multi_constructor(_TYPED, _StrictLoader.construct_typed)


def load_documents(text: str) -> list[object]:
    """Return the documents of `text` as plain data. Raises InvalidSpec, TooLarge."""
    refuse_large(text)
    read = _load_json(text) if text.lstrip()[:1] == "{" else None
    if read is not None:
        return read
    try:
        _check_shape(text)
        documents = list(yaml.load_all(text, Loader=_StrictLoader))
    except yaml.YAMLError as error:
        raise InvalidSpec([Problem("", _explain(text, error))]) from error
    except (ValueError, RecursionError, OverflowError) as error:
        raise InvalidSpec([Problem("", f"not readable as YAML: {error}")]) from error
    if any(isinstance(document, str) for document in documents) and (cause := find_cause(text)):
        raise InvalidSpec([Problem("", cause)])
    return documents


def refuse_large(text: str) -> None:
    """Raise TooLarge for a text that is not to be read at all."""
    if len(text.encode("utf-8", "surrogatepass")) > TEXT_BYTES_MAX:
        raise TooLarge(f"the manifest is larger than {TEXT_BYTES_MAX} bytes", hint="split it into several")


# Also the rest of a text that was cut off in a string: else it would be read again from each quote in it.
_STRING = re.compile(r'"(?>(?:[^"\\]|\\.)*)"?', re.DOTALL)
_BRACKET = re.compile(r"[\[\]{}]")
_BETWEEN_DOCUMENTS = re.compile(r"\s*(?:---\s*)?")


def _load_json(text: str) -> list[object] | None:
    """Return one JSON object, or several one after the other; None for what is better judged as YAML."""
    if "\\u" in text or text.count(",") + text.count(":") > VALUES_MAX or not _is_shallow(text):
        return None
    documents: list[object] = []
    position, end = 0, len(text.rstrip())
    try:
        while position < end and len(documents) < DOCUMENTS_MAX:
            document, position = _JSON.raw_decode(text, _BETWEEN_DOCUMENTS.match(text, position).end())  # type: ignore[union-attr]
            documents.append(document)
    except (ValueError, RecursionError):
        return None
    return documents if position >= end else None


def _is_shallow(text: str) -> bool:
    if text.count("{") + text.count("[") <= DEPTH_MAX:
        return True
    depth = 0
    for bracket in _BRACKET.findall(_STRING.sub("", text)):
        depth += 1 if bracket in "[{" else -1
        if depth > DEPTH_MAX:
            return False
    return True


def _without_repeats(pairs: list[tuple[str, object]]) -> dict[str, object]:
    made = dict(pairs)
    if len(made) != len(pairs):
        raise ValueError("a key is given twice")
    if isinstance(variables := made.get(ENV), dict):
        for name, value in variables.items():
            if isinstance(value, _Float):
                variables[name] = Typed(value.text, str(float(value)))
    return made


class _Float(float):
    """A number of JSON that remembers how it was written."""

    def __new__(cls, text: str) -> _Float:
        made = super().__new__(cls, text)
        made.text = text
        return made

    text: str


def _short_integer(digits: str) -> int:
    if len(digits) > NUMBER_LENGTH_MAX:
        raise ValueError("a number too long")
    return int(digits)


def _refuse_constant(name: str) -> object:
    raise ValueError(f"{name} is no JSON")


_JSON = json.JSONDecoder(
    object_pairs_hook=_without_repeats,
    parse_float=_Float,
    parse_int=_short_integer,
    parse_constant=_refuse_constant,
)


def dump_yaml(document: object) -> str:
    """Return plain data as YAML text, keys in their own order."""
    text: str = yaml.dump(document, Dumper=_Dumper, sort_keys=False, default_flow_style=False, allow_unicode=True)
    return text


def _check_shape(text: str) -> None:
    """Walk the events, which costs no more than the text is long, before anything is built from them."""
    depth = documents = values = 0
    for event in yaml.parse(text, Loader=_Loader):
        if isinstance(event, yaml.AliasEvent):
            raise _refusal("aliases (*name) are not allowed", event)
        if getattr(event, "tag", None) is not None:
            raise _refusal("tags (!name) are not allowed", event)
        if isinstance(event, yaml.DocumentStartEvent):
            documents += 1
        if isinstance(event, (yaml.MappingStartEvent, yaml.SequenceStartEvent)):
            depth += 1
        elif isinstance(event, (yaml.MappingEndEvent, yaml.SequenceEndEvent)):
            depth -= 1
        values += isinstance(event, yaml.NodeEvent)
        if values > VALUES_MAX:
            raise _too_much(f"{VALUES_MAX} values", event)
        if depth > DEPTH_MAX:
            raise _refusal(f"nested deeper than {DEPTH_MAX} levels", event)
        if documents > DOCUMENTS_MAX:
            raise _too_much(f"{DOCUMENTS_MAX} documents", event)


def _too_much(limit: str, event: Any) -> InvalidSpec:
    words = f"has more than {limit}, from line {event.start_mark.line + 1} on; split it and apply the parts one by one"
    return InvalidSpec([Problem("", words)])


def _refusal(what: str, node: Any) -> yaml.YAMLError:
    return yaml.MarkedYAMLError(problem=what, problem_mark=node.start_mark)


def _explain(text: str, error: yaml.YAMLError) -> str:
    mark = getattr(error, "problem_mark", None)
    cause = find_cause(text, mark.line + 1) if mark else find_cause(text)
    return f"not readable as YAML: {_one_line(error)}" + (f"; {cause}" if cause else "")


def _one_line(error: yaml.YAMLError) -> str:
    mark = getattr(error, "problem_mark", None)
    problem = getattr(error, "problem", None) or str(error).splitlines()[0]
    return f"{problem} (line {mark.line + 1}, column {mark.column + 1})" if mark else str(problem)
