"""`python -m tests.architecture.public_api`: record the public names and signatures of the client library.

Adding a line to `public_api.txt` extends the compatibility promise. Removing or changing a released line breaks it,
unless the change only adds an optional keyword argument.
"""

from __future__ import annotations

import dataclasses
import inspect
import sys
from collections.abc import Iterator
from enum import Enum
from pathlib import Path

import cloudless.client
from generators.reference.python_api import EXCEPTIONS, format_signature

SNAPSHOT = Path(__file__).with_suffix(".txt")


def describe_public_api() -> list[str]:
    lines = []
    for name in sorted(cloudless.client.__all__):
        value = getattr(cloudless.client, name)
        if inspect.isclass(value):
            lines += [name, *(f"{name}: {member}" for member in sorted(_describe_members(value)))]
        else:
            lines.append(format_signature(value, sys.maxsize))
    for error in EXCEPTIONS:
        bases = ", ".join(base.__name__ for base in error.__mro__[1:] if base in EXCEPTIONS)
        lines.append(f"errors.{error.__name__}({bases}): {error.code}")
    return lines


def _describe_members(cls: type) -> Iterator[str]:
    if issubclass(cls, Enum):
        yield from (f"{member.name} = {member.value!r}" for member in cls)
        return
    if dataclasses.is_dataclass(cls):
        yield from (f"{field.name}: {field.type}" for field in dataclasses.fields(cls))
    for name, member in vars(cls).items():
        if isinstance(member, property) and not name.startswith("_"):
            yield f"{name}: {member.fget.__annotations__['return']}"
        elif inspect.isfunction(member) and (not name.startswith("_") or name in _PROTOCOL_METHODS):
            yield format_signature(member, sys.maxsize)


_PROTOCOL_METHODS = {f"__{prefix}{name}__" for prefix in ("", "a") for name in ("enter", "exit", "iter", "next")}

if __name__ == "__main__":
    SNAPSHOT.write_text("\n".join(describe_public_api()) + "\n", encoding="utf-8")
