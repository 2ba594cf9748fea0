"""One record of each kind with every field set as a release stores it, its keys, and its enumerations' numbers.

It is kept as text for all later releases to read.

A release is followed by `python tests/architecture/stored_records.py > tests/architecture/records-VERSION.json`, run by
the code of that release (PYTHONPATH). It imports nothing but the package, for that reason.
"""

from __future__ import annotations

import collections.abc
import dataclasses
import inspect
import itertools
import json
import types
import typing
from collections.abc import Iterator
from enum import Enum
from typing import Any

from cloudless.core import keys
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2

RECORDS: tuple[type[Any], ...] = tuple(kind.declaration.record_class for kind in keys.Kind)


def fill(hint: Any, numbers: Iterator[int], default: object = None) -> Any:
    """Return a value of that type, other than any before and than `default`, with all that it holds set."""
    if isinstance(hint, types.UnionType):
        hint = typing.get_args(hint)[0]
    origin, inner = typing.get_origin(hint), typing.get_args(hint)
    if origin is tuple:
        return (fill(inner[0], numbers),)
    if origin in (dict, collections.abc.Mapping):
        return {f"key-{next(numbers)}": fill(inner[1], numbers)}
    if dataclasses.is_dataclass(hint):
        hints = typing.get_type_hints(hint)
        fields = [field for field in dataclasses.fields(hint) if field.name != "unknown_fields"]
        return typing.cast(Any, hint)(
            **{field.name: fill(hints[field.name], numbers, field.default) for field in fields}
        )
    if issubclass(hint, Enum):
        return next(member for member in reversed(hint) if member is not default)
    number = next(numbers)
    return {bool: default is not True, int: number, float: number + 0.5, str: f"text-{number}"}.get(
        hint, b"%d" % number
    )


def write(value: Any) -> Any:
    """Return a value as JSON has it, fields and members of enumerations by their names."""
    if dataclasses.is_dataclass(value):
        fields = [field.name for field in dataclasses.fields(value) if field.name != "unknown_fields"]
        return {name: write(getattr(value, name)) for name in fields}
    if isinstance(value, collections.abc.Mapping):
        return {key: write(one) for key, one in value.items()}
    if isinstance(value, tuple):
        return [write(one) for one in value]
    if isinstance(value, bytes):
        return value.decode("ascii")
    return value.name if isinstance(value, Enum) else value


def read(hint: Any, written: Any) -> Any:
    """Return what `write` wrote as a value of today's type; a field that is not there has its default."""
    if isinstance(hint, types.UnionType):
        hint = typing.get_args(hint)[0]
    origin, inner = typing.get_origin(hint), typing.get_args(hint)
    if origin is tuple:
        return tuple(read(inner[0], one) for one in written)
    if origin in (dict, collections.abc.Mapping):
        return {key: read(inner[1], one) for key, one in written.items()}
    if dataclasses.is_dataclass(hint):
        hints = typing.get_type_hints(hint)
        return typing.cast(Any, hint)(**{name: read(hints[name], one) for name, one in written.items()})
    if issubclass(hint, Enum):
        return hint[written]
    return written.encode("ascii") if hint is bytes else written


def list_keys() -> dict[str, list[str]]:
    """Return a key of each kind with what it is taken apart into."""
    built = [value for name, value in vars(keys).items() if name.isupper() and isinstance(value, str)]
    built += [kind.declaration.build_key(*["7"] * kind.declaration.template.count("{")) for kind in keys.Kind]
    for name, function in inspect.getmembers(keys, inspect.isfunction):
        if function.__module__ == keys.__name__ and name != "parse" and not name.startswith("_"):
            asked = inspect.signature(function).parameters.values()
            built.append(function(*(7 if one.annotation == "int" else f"the-{one.name}" for one in asked)))
    parsed = {key: keys.parse(key) for key in built if not key.endswith("/")}
    return {key: [one.kind.name, *one.parts] for key, one in parsed.items() if one is not None}


if __name__ == "__main__":
    numbers = itertools.count(3)
    made = [fill(record, numbers) for record in RECORDS]
    enums = objects_pb2.DESCRIPTOR.enum_types_by_name.items()
    told: dict[str, Any] = {name: {one.name: one.number for one in enum.values} for name, enum in enums}
    told["keys"] = list_keys()
    told |= {type(one).__name__: {"stored": codec.encode_record(one).hex(), "record": write(one)} for one in made}
    print(json.dumps(told, separators=(",", ":")).replace('},"', '},\n"'))
