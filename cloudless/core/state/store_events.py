"""Event types that describe changes in etcd. The cluster state machine consumes these events.

Values are decoded before they reach this package. A value that cannot be decoded or does not match its key arrives as a
`MalformedEntry`, which the state machine quarantines before it continues.
"""

from __future__ import annotations

from typing import Generic, NamedTuple, TypeVar

from cloudless.core.keys import Key
from cloudless.core.model import Record

R = TypeVar("R", bound=Record)


class StoredEntry(NamedTuple, Generic[R]):
    """A record that was written to `key` at `mod_revision`."""

    key: str
    parsed: Key
    record: R
    create_revision: int
    mod_revision: int
    fingerprint: int


class MalformedEntry(NamedTuple):
    """An unreadable value that was written to `key`. `reason` describes the problem."""

    key: str
    reason: str
    create_revision: int
    mod_revision: int
    fingerprint: int


class Removed(NamedTuple):
    """The deletion of `key` at `mod_revision`."""

    key: str
    mod_revision: int


StateEvent = StoredEntry[Record] | MalformedEntry | Removed
