"""The base class for stored records that preserve unknown fields written by newer releases.

During an upgrade, two versions of cloudless run side by side, so a value may contain fields that only a newer version
supports. These fields are preserved unchanged in `unknown_fields` and written back with the value. Reading a value,
calling `replace` and writing the result therefore loses no data. The unknown fields are never interpreted, but they are
included in comparisons, because two values that differ only in these fields are not equal.
"""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, kw_only=True)
class Evolving:
    """A value that is stored or transmitted and preserves the fields that newer versions add.

    `unknown_fields` contains these fields in protobuf wire format.
    """

    unknown_fields: bytes = field(default=b"", repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Record(Evolving):
    """A value that is stored under its own etcd key. `core.record_kinds` declares each subclass."""
