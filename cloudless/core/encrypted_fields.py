"""Find and replace the values that a record's declaration lists as encrypted.

An encrypted field is a `SecretVersion`, an optional one, a tuple of them, or bytes in a record whose own `sealed_with`
names the cluster key. An empty key name means that the value is in plaintext, because the cluster had no key yet.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, NamedTuple, TypeVar

from cloudless.core.keys import Key
from cloudless.core.model import Record, SecretVersion

R = TypeVar("R", bound=Record)


class Ciphertext(NamedTuple):
    data: bytes
    key_name: str
    label: str


def list_ciphertexts(key: Key, record: Any) -> Iterator[Ciphertext]:
    for field in key.kind.declaration.encrypted:
        value = getattr(record, field)
        for item in value if isinstance(value, tuple) else () if value is None else (value,):
            yield _read(key, record, item)


def replace_ciphertexts(key: Key, record: R, key_name: str, encrypt: Callable[[Ciphertext], bytes]) -> R:
    """Return a record whose values all use the cluster key `key_name`. `encrypt` converts each value that does not."""

    def convert(value: Any) -> Any:
        if isinstance(value, tuple):
            return tuple(map(convert, value))
        if value is None or (old := _read(key, record, value)).key_name == key_name:
            return value
        return encrypt(old) if isinstance(value, bytes) else replace(value, sealed=encrypt(old), sealed_with=key_name)

    changes = {field: convert(getattr(record, field)) for field in key.kind.declaration.encrypted}
    if any(isinstance(value, bytes) for value in changes.values()):
        changes["sealed_with"] = key_name
    return replace(record, **changes)


def _read(key: Key, record: Any, value: SecretVersion | bytes) -> Ciphertext:
    build_label = key.kind.declaration.build_label
    if isinstance(value, bytes):
        return Ciphertext(value, record.sealed_with, build_label(*key.parts, record=record))
    return Ciphertext(value.sealed, value.sealed_with, build_label(*key.parts, record=record, number=value.number))
