"""Convert between frozen core dataclasses and protobuf messages by matching field names.

Both sides use the same field names, which a test verifies for every pair. An encoder and a decoder are therefore
generated once per class, from its type hints and the message descriptor.

Enum members are encoded as `<CLASS>_<MEMBER>`. An unspecified or unknown enum value decodes to the field's default, and
is rejected if the field has no default. If the default is None, an unspecified value decodes to None and an unknown
value is rejected, because None has its own meaning. Absent messages and absent `optional` fields decode to the field's
default.

Fields added by a later version are preserved in `Evolving.unknown_fields` and written back with the value. Unknown enum
values are not preserved, because new values are used only after the feature level has been raised.

Decoding raises `Malformed` if the input is not a valid value of the class. It raises no other exception.
"""

from __future__ import annotations

import dataclasses
import functools
import types
import typing
from collections.abc import Callable, Mapping
from enum import Enum
from typing import Any, TypeVar

from google.protobuf.message import DecodeError, Message
from google.protobuf.unknown_fields import UnknownFieldSet

from cloudless.core.keys import Key
from cloudless.core.model import ContainerSettings, Record, ServiceSpec, SidecarOf
from cloudless.core.record_migration import migrate
from cloudless.rpc.v1 import objects_pb2 as pb

FORMAT = 1
"""The storage format that this version writes, which is also the newest format that it can read."""

UNKNOWN_FIELDS = "unknown_fields"
T = TypeVar("T")


class Malformed(ValueError):
    """The bytes or the message cannot be decoded as the expected type."""


# --- conversion of one class --------------------------------------------------------------------

_OMITTED_IF_DEFAULT = frozenset({ContainerSettings, ServiceSpec, SidecarOf})
"""Nested messages that are omitted when all their fields have default values.

This is part of the stored format: an unchanged record must encode to the same bytes.
"""
_Decode = Callable[[Any], Any]
_Fill = Callable[[Any, Any], None]


def to_message(value: Any, message_class: Any) -> Any:
    """Convert a core dataclass instance to a protobuf message of type `message_class`."""
    message = message_class()
    _build_encoder(type(value), message_class)(value, message)
    return message


def write_into(value: Any, message: Message) -> None:
    """Copy the fields of a dataclass instance into an empty protobuf message.

    This avoids building a separate message and then copying it.
    """
    _build_encoder(type(value), type(message))(value, message)


def from_message(message: Message, value_class: type[T]) -> T:
    """Convert a protobuf message to an instance of `value_class`.

    Raises Malformed if the message is invalid.
    """
    decoded: T = _build_decoder(value_class, type(message))(message)
    return decoded


_cached: Callable[[Callable[..., Any]], Callable[..., Any]] = functools.cache


@_cached
def _build_encoder(value_class: Any, message_class: Any) -> _Fill:
    """Generate an encoder function that copies a dataclass instance into an empty protobuf message.

    The function writes in place, because a separately built message would have to be copied.
    """
    scope: dict[str, Any] = {}
    lines = ["def fill(value, message):"]
    for name, hint in typing.get_type_hints(value_class).items():
        if name != UNKNOWN_FIELDS:
            lines.append(_generate_write_statement(hint, message_class, name, scope))
    lines.append(f"if value.{UNKNOWN_FIELDS}: message.MergeFromString(value.{UNKNOWN_FIELDS})")
    exec("\n ".join(lines), scope)
    fill: _Fill = scope["fill"]
    return fill


@_cached
def _build_decoder(value_class: Any, message_class: Any) -> _Decode:
    """Generate a decoder function that converts a protobuf message to a dataclass instance.

    The source is generated field by field, in the same way that `dataclass` generates constructors. The constructor of
    a frozen dataclass takes longer than the rest of the decoding. The function therefore fills an instance of a mutable
    class (`_create_mutable_class`) and then changes its `__class__`.
    """
    assert not hasattr(value_class, "__post_init__"), (
        f"{value_class.__name__} must not define __post_init__, because the decoder does not call it"
    )
    hints = typing.get_type_hints(value_class)
    scope: dict[str, Any] = {"blank": _create_mutable_class(value_class), "value_class": value_class}
    scope |= {"fields_beyond": UnknownFieldSet, "read_unknown": _read_unknown, "read_map": _read_map}
    lines = ["def decode(message):", "made = blank()"]
    for spec in dataclasses.fields(value_class):
        if spec.name != UNKNOWN_FIELDS:
            scope[f"default_{spec.name}"] = _get_default_factory(spec)
            lines.append(
                f"made.{spec.name} = {_generate_read_expression(hints[spec.name], message_class, spec.name, scope)}"
            )
    lines.append(f"made.{UNKNOWN_FIELDS} = read_unknown(message) if len(fields_beyond(message)) else b''")
    lines += ["made.__class__ = value_class", "return made"]
    exec("\n ".join(lines), scope)
    decode: _Decode = scope["decode"]
    return decode


def _create_mutable_class(value_class: Any) -> Any:
    """Create a mutable class with the same `__slots__` as a frozen dataclass.

    The matching layout allows an instance to be converted by assigning `value_class` to its `__class__`.
    """
    mutable_methods = {
        "__init__": object.__init__,
        "__setattr__": object.__setattr__,
        "__delattr__": object.__delattr__,
    }
    return type("Blank", value_class.__bases__, {"__slots__": value_class.__dict__["__slots__"], **mutable_methods})


def _get_default_factory(spec: dataclasses.Field[Any]) -> Callable[[], Any]:
    """Return a function that produces the default value of a dataclass field.

    If the field has no default, the returned function raises Malformed.
    """
    if spec.default_factory is not dataclasses.MISSING:
        return spec.default_factory
    if spec.default is not dataclasses.MISSING:
        return lambda: spec.default

    def missing() -> Any:
        raise Malformed(f"{spec.name} is missing")

    return missing


def _read_unknown(message: Any) -> bytes:
    """Return the serialized unknown fields of a message.

    The unknown fields of nested messages are not included, because each nested value keeps its own.
    """
    stripped = type(message)()
    stripped.CopyFrom(message)
    for field, _ in stripped.ListFields():
        stripped.ClearField(field.name)
    unknown: bytes = stripped.SerializeToString(deterministic=True)
    return unknown


# Many records share a few specs, so each spec is converted once and cached. Both limits bound the memory use.
_SHARED_MAX = 1_024
_SHARED_BYTES_MAX = 4_096
# Names that many tasks share are cached too. `sys.intern` is avoided because Python 3.12 never frees interned strings.
_INTERNED_FIELDS = frozenset({"namespace", "workload", "workload_uid", "node_id", "agent_id", "host", "reason"})
_INTERNED_LENGTH_MAX = 128
_intern_string = functools.lru_cache(maxsize=8_192)(str)
_NO_ENTRIES: Mapping[str, Any] = {}


def _read_map(entries: Any) -> Mapping[str, Any]:
    if not entries:
        return _NO_ENTRIES
    return {_intern_string(name) if len(name) <= _INTERNED_LENGTH_MAX else name: entries[name] for name in entries}


def _build_caching_decoder(decode: _Decode, message_class: Any) -> _Decode:
    """Wrap a decoder with a cache, so that equal messages decode to the same immutable object."""

    @functools.lru_cache(maxsize=_SHARED_MAX)
    def decode_bytes(raw: bytes) -> Any:
        return decode(message_class.FromString(raw))

    def decode_shared(message: Any) -> Any:
        raw = message.SerializeToString()
        return decode_bytes(raw) if len(raw) <= _SHARED_BYTES_MAX else decode(message)

    return decode_shared


def _build_caching_encoder(message_class: Any) -> Callable[[Any], Any]:
    """Wrap a protobuf encoder with a cache that is keyed by object identity.

    Callers must copy the returned message, because it is shared.
    """
    cache: dict[int, tuple[Any, Any]] = {}

    def encode_once(value: Any) -> Any:
        cached = cache.get(id(value))
        if cached is not None:
            return cached[1]
        if len(cache) >= _SHARED_MAX:
            cache.clear()
        message = to_message(value, message_class)
        if message.ByteSize() <= _SHARED_BYTES_MAX:
            cache[id(value)] = (value, message)  # the reference prevents the ID from being reused
        return message

    return encode_once


def _strip_optional(hint: Any) -> Any:
    if isinstance(hint, types.UnionType):
        (inner,) = [arg for arg in typing.get_args(hint) if arg is not type(None)]
        return inner
    return hint


def _sub_message_class(message_class: Any, name: str) -> Any:
    from google.protobuf import message_factory

    return message_factory.GetMessageClass(message_class.DESCRIPTOR.fields_by_name[name].message_type)


def _enum_prefix(hint: type[Enum]) -> str:
    return "".join(f"_{c}" if c.isupper() else c.upper() for c in hint.__name__).lstrip("_") + "_"


def _enum_maps(hint: type[Enum], message_class: Any, name: str) -> tuple[dict[Enum, int], dict[int, Enum]]:
    values = message_class.DESCRIPTOR.fields_by_name[name].enum_type.values_by_name
    prefix = _enum_prefix(hint)
    to_wire = {member: values[prefix + member.name].number for member in hint}
    return to_wire, {number: member for member, number in to_wire.items()}


def _generate_write_statement(hint: Any, message_class: Any, name: str, scope: dict[str, Any]) -> str:
    """Generate the line of code that writes one field of `value` into `message`.

    The functions and tables that the line uses are added to `scope`. Default values are omitted, as protobuf does.
    """
    hint, field = _strip_optional(hint), message_class.DESCRIPTOR.fields_by_name[name]
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if isinstance(hint, type) and issubclass(hint, Enum):
        scope[f"numbers_{name}"] = _enum_maps(hint, message_class, name)[0]
        return f"if value.{name} is not None: message.{name} = numbers_{name}[value.{name}]"
    if dataclasses.is_dataclass(hint):
        scope[f"message_{name}"] = _build_caching_encoder(_sub_message_class(message_class, name))
        if hint in _OMITTED_IF_DEFAULT:
            scope[f"plain_{name}"] = hint()
            return f"if value.{name} != plain_{name}: message.{name}.CopyFrom(message_{name}(value.{name}))"
        return f"if value.{name} is not None: message.{name}.CopyFrom(message_{name}(value.{name}))"
    if origin is tuple and dataclasses.is_dataclass(args[0]):
        scope[f"fill_{name}"] = _build_encoder(args[0], _sub_message_class(message_class, name))
        return f"for item in value.{name}: fill_{name}(item, message.{name}.add())"
    if field.is_repeated:
        return f"if value.{name}: message.{name}.{'extend' if origin is tuple else 'update'}(value.{name})"
    condition = f"value.{name} is not None" if field.has_presence else f"value.{name}"
    return f"if {condition}: message.{name} = value.{name}"


def _generate_read_expression(hint: Any, message_class: Any, name: str, scope: dict[str, Any]) -> str:
    """Generate the expression that reads one field from `message`.

    The functions and tables that the expression uses are added to `scope`. `scope` must already contain
    `default_NAME()`, which provides the value of an absent field.
    """
    may_be_none, hint = isinstance(hint, types.UnionType), _strip_optional(hint)
    field = message_class.DESCRIPTOR.fields_by_name[name]
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if isinstance(hint, type) and issubclass(hint, Enum):
        scope[f"members_{name}"] = members = _enum_maps(hint, message_class, name)[1]
        if not may_be_none:
            return f"members_{name}.get(message.{name}) or default_{name}()"
        scope[f"read_{name}"] = functools.partial(_decode_enum_member, members, name)
        return f"read_{name}(message.{name}) if message.{name} else default_{name}()"
    if dataclasses.is_dataclass(hint):
        nested_class = _sub_message_class(message_class, name)
        scope[f"read_{name}"] = _build_caching_decoder(_build_decoder(hint, nested_class), nested_class)
        return f"read_{name}(message.{name}) if message.HasField('{name}') else default_{name}()"
    if origin is tuple and dataclasses.is_dataclass(args[0]):
        scope[f"read_{name}"] = _build_decoder(args[0], _sub_message_class(message_class, name))
        return f"tuple(map(read_{name}, message.{name}))"
    if field.is_repeated:
        return f"tuple(message.{name})" if origin is tuple else f"read_map(message.{name})"
    if field.has_presence:
        return f"message.{name} if message.HasField('{name}') else default_{name}()"
    if name in _INTERNED_FIELDS:
        scope["shared_text"] = _intern_string
        return f"shared_text(text) if len(text := message.{name}) <= {_INTERNED_LENGTH_MAX} else text"
    return f"message.{name}"


def _decode_enum_member(members: dict[int, Enum], name: str, number: int) -> Enum:
    if number not in members:
        raise Malformed(f"field {name} has the enum value {number}, which this version does not support")
    return members[number]


# --- stored records -----------------------------------------------------------------------------

_VARIANTS = {field.message_type.name: field.name for field in pb.StoredRecord.DESCRIPTOR.fields if field.message_type}
"""The field of `StoredRecord` for each record class, by the name of the class."""


def to_stored(record: Record) -> pb.StoredRecord:
    """Convert a record to a `StoredRecord` protobuf message, which also contains the storage format version."""
    stored = pb.StoredRecord(format=FORMAT)
    payload = getattr(stored, _VARIANTS[type(record).__name__])
    payload.SetInParent()
    write_into(record, payload)
    return stored


def encode_record(record: Record) -> bytes:
    """Serialize a record for storage.

    The encoding is deterministic, so equal records produce equal bytes.
    """
    encoded: bytes = to_stored(record).SerializeToString(deterministic=True)
    return encoded


def decode_record(key: Key, value: bytes) -> Record:
    """Decode the record that is stored under `key`, and complete it with `migrate`.

    Raises Malformed if the bytes cannot be parsed, if the format is newer than this version supports, or if the
    record's kind or name does not match the key.
    """
    stored = pb.StoredRecord()
    try:
        stored.ParseFromString(value)
    except (DecodeError, UnicodeDecodeError, ValueError) as error:
        raise Malformed(f"cannot parse the stored record: {error}") from error
    if not 1 <= stored.format <= FORMAT:
        raise Malformed(f"storage format {stored.format} is not supported; this version reads formats up to {FORMAT}")
    declaration = key.kind.declaration
    variant, expected = stored.WhichOneof("record"), _VARIANTS[declaration.record_class.__name__]
    if variant != expected:
        raise Malformed(f"expected a record of type {expected}, but found {variant or 'nothing'}")
    record: Record = from_message(getattr(stored, expected), declaration.record_class)
    # The indexes of the state machine rely on this match.
    if (parts := declaration.find_parts(record)) is not None and parts != key.parts:
        raise Malformed(f"record {'/'.join(parts)} is stored under the wrong key ({'/'.join(key.parts)})")
    return migrate(record)
