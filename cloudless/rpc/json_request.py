"""Populate and validate a request message from a JSON body or from URL parameters.

The standard protobuf JSON mapping applies. Field names are in camelCase or spelled as in the .proto file, 64-bit
integers are numbers or strings, enum values are names, and bytes are base64. Unlike the standard parser, this module
reports all errors, each with its field path. Unknown and duplicate field names are errors.
"""

from __future__ import annotations

import difflib
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from cloudless.errors import FieldViolation, InvalidSpec

DEPTH_MAX = 16
PROBLEMS_MAX = 20
DISPLAY_LENGTH_MAX = 60
_NUMBERS = {
    FieldDescriptor.CPPTYPE_INT32,
    FieldDescriptor.CPPTYPE_INT64,
    FieldDescriptor.CPPTYPE_UINT32,
    FieldDescriptor.CPPTYPE_UINT64,
}


def load_object(raw: bytes) -> dict[str, Any]:
    """Parse `raw` as a JSON object, treating empty input as an empty object.

    Raises InvalidSpec if the input is not a JSON object.
    """
    if not raw.strip():
        return {}
    try:
        value = json.loads(raw, object_pairs_hook=_reject_duplicate_keys, parse_constant=_reject_constant)
    except (ValueError, RecursionError) as error:  # also covers invalid UTF-8 and numbers with thousands of digits
        raise InvalidSpec([FieldViolation("body", f"is not valid JSON: {_truncate(str(error))}")]) from error
    if not isinstance(value, dict):
        raise InvalidSpec([FieldViolation("body", "must be a JSON object")])
    return value


def fill(message: Message, values: Mapping[str, Any]) -> None:
    """Set the fields of `message` from JSON values.

    Raises InvalidSpec with up to `PROBLEMS_MAX` validation errors.
    """
    problems = []
    for problem in _fill(message, values, "", DEPTH_MAX):
        problems.append(problem)
        if len(problems) == PROBLEMS_MAX:
            break
    if problems:
        raise InvalidSpec(problems)


def find_field(descriptor: Any, name: str) -> Any:
    """Return the field with the given JSON name or proto name, or None if there is no such field."""
    for field in descriptor.fields:
        if name in (field.json_name, field.name):
            return field
    return None


def parse_parameter(field: FieldDescriptor, raw_values: Sequence[str]) -> Any:
    """Convert the values of a URL parameter to the JSON value for a field.

    Lists and maps accept several values, and map entries have the form `key=value`. Raises ValueError.
    """
    if is_map(field):
        pairs = [text.partition("=") for text in raw_values]
        if invalid_keys := [key for key, separator, _ in pairs if not separator or not key]:
            raise ValueError(f"must be key=value, not {_truncate(invalid_keys[0])!r}")
        return {key: value for key, _, value in pairs}
    if field.is_repeated:
        return [_parse_parameter_value(field, text) for text in raw_values]
    if len(raw_values) > 1:
        raise ValueError("is given more than once")
    return _parse_parameter_value(field, raw_values[0])


def is_map(field: Any) -> bool:
    return field.message_type is not None and bool(field.message_type.GetOptions().map_entry)


def describe_expected_type(field: Any) -> str:
    """Return a validation message that describes the expected type of a field."""
    if is_map(field):
        value_field = field.message_type.fields_by_name["value"]
        return (
            "must be an object with "
            f"{'string values' if value_field.cpp_type == value_field.CPPTYPE_STRING else 'values'}"
        )
    item_description = _describe_item_type(field)
    return (
        f"must be a list in which each item is {item_description.removeprefix('must be ')}"
        if field.is_repeated
        else item_description
    )


def _describe_item_type(field: FieldDescriptor) -> str:
    if field.enum_type is not None:
        return f"must be one of {', '.join(value.name for value in field.enum_type.values)}"
    if field.message_type is not None:
        return "must be an object"
    if field.cpp_type in _NUMBERS:
        return "must be a " + ("64-bit integer" if "64" in _type_name(field) else "32-bit integer")
    if field.cpp_type in (field.CPPTYPE_DOUBLE, field.CPPTYPE_FLOAT):
        return "must be a number"
    if field.cpp_type == field.CPPTYPE_BOOL:
        return "must be true or false"
    return "must be a base64 string" if field.type == field.TYPE_BYTES else "must be a string"


def _type_name(field: FieldDescriptor) -> str:
    return "int64" if field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_UINT64) else "int32"


def _fill(message: Message, values: Mapping[str, Any], path: str, depth: int) -> Iterator[FieldViolation]:
    seen_names: dict[str, str] = {}
    for name, value in values.items():
        field_path, field = path + name[:DISPLAY_LENGTH_MAX], find_field(message.DESCRIPTOR, name)
        if field is None:
            yield FieldViolation(field_path, _describe_unknown_field(message.DESCRIPTOR, name))
        elif field.name in seen_names:
            yield FieldViolation(field_path, f"is the same field as {seen_names[field.name]}; specify only one of them")
        else:
            seen_names[field.name] = name
            if value is not None:
                yield from _set_field(message, field, value, field_path, depth)


def _set_field(
    message: Message, field: FieldDescriptor, value: Any, field_path: str, depth: int
) -> Iterator[FieldViolation]:
    if field.message_type is None or is_map(field):
        try:
            if not _has_valid_booleans(field, value):
                raise json_format.ParseError
            json_format.ParseDict({field.json_name: value}, message)
        # protobuf raises OverflowError for huge numbers and SystemError for an unpaired surrogate.
        except (json_format.ParseError, OverflowError, SystemError):
            yield FieldViolation(field_path, describe_expected_type(field))
        return
    items = [(field_path, value)]
    if field.is_repeated:
        if not isinstance(value, list):
            yield FieldViolation(field_path, describe_expected_type(field))
            return
        items = [(f"{field_path}[{index}]", item) for index, item in enumerate(value)]
    for item_path, item in items:
        if not isinstance(item, dict) or not depth:
            yield FieldViolation(item_path, "must be an object" if depth else "is nested too deeply")
            continue
        field_value = getattr(message, field.name)
        nested = field_value.add() if field.is_repeated else field_value
        nested.SetInParent()
        yield from _fill(nested, item, f"{item_path}.", depth - 1)


def _has_valid_booleans(field: FieldDescriptor, value: Any) -> bool:
    """Return whether a JSON value is free of booleans in fields that do not accept them.

    This check is needed because protobuf also accepts booleans as numbers.
    """
    values = value if isinstance(value, list) else [value]
    return field.cpp_type == field.CPPTYPE_BOOL or not any(isinstance(item, bool) for item in values)


def _parse_parameter_value(field: FieldDescriptor, text: str) -> Any:
    if field.enum_type is not None:
        enum_names = {value.name: value.name for value in field.enum_type.values}
        prefix = _common_prefix(list(enum_names))
        enum_names |= {name.removeprefix(prefix): name for name in enum_names}
        if text.upper().replace("-", "_") not in enum_names:
            choices = ", ".join(name.removeprefix(prefix).lower() for name in enum_names.values())
            raise ValueError(f"must be one of {', '.join(dict.fromkeys(choices.split(', ')))}")
        return enum_names[text.upper().replace("-", "_")]
    if field.cpp_type == field.CPPTYPE_BOOL:
        if text.lower() not in ("true", "false"):
            raise ValueError(describe_expected_type(field) if not field.is_repeated else _describe_item_type(field))
        return text.lower() == "true"
    return text


def _common_prefix(names: Sequence[str]) -> str:
    """Return the prefix that all value names of a protobuf enum share. The prefix ends with an underscore."""
    first, last = min(names), max(names)
    common_length = next((index for index, char in enumerate(first) if last[index : index + 1] != char), len(first))
    return first[: first.rfind("_", 0, common_length) + 1]


def _describe_unknown_field(descriptor: Any, name: str) -> str:
    suggestions = difflib.get_close_matches(name, [field.json_name for field in descriptor.fields], n=1, cutoff=0.6)
    return f"is not a field of {descriptor.name}" + (f"; did you mean {suggestions[0]}?" if suggestions else "")


def _reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members:
            raise ValueError(f"the key {_truncate(name)!r} appears twice in the same object")
        members[name] = value
    return members


def _reject_constant(text: str) -> Any:
    raise ValueError(f"{text} is not a valid JSON value")


def _truncate(text: str) -> str:
    return text if len(text) <= DISPLAY_LENGTH_MAX else text[: DISPLAY_LENGTH_MAX - 1] + "…"
