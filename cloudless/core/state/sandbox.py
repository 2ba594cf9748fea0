"""A writable copy of the cluster state, on which several rounds of planning can run without a store."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import cast

from cloudless.core import keys
from cloudless.core.keys import Key, Kind
from cloudless.core.model import Record
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.state.indexes import INDEX, UNINDEX
from cloudless.core.state.snapshot import StateSnapshot
from cloudless.core.state.state_machine import StateMachine
from cloudless.core.state.store_events import StoredEntry


class Sandbox(StateSnapshot):
    """A copy of a state machine or a snapshot. Writes never affect the original."""

    def __init__(self, view: View) -> None:
        super().__init__(cast("StateMachine", view))

    def put(self, key: str, record: Record) -> None:
        self.apply([Change(puts=(PutRecord(key, record),))])

    def apply(self, changes: Iterable[Change]) -> None:
        """Apply changes that were planned at the current revision. As in etcd, a conflicting change is rejected."""
        written: set[str] = set()
        for change in changes:
            if any(precondition.key in written for precondition in change.preconditions):
                continue
            written |= change.keys()
            self.revision += 1
            for put in change.puts:
                entry = self._build_entry(put.key, put.record)
                INDEX[entry.parsed.kind](self, entry)
            for key in change.deletes:
                entry = self._build_entry(key, cast("Record", None))  # Only the key is needed to remove an entry.
                with suppress(KeyError):  # The key does not exist.
                    UNINDEX[entry.parsed.kind](self, entry)

    def _build_entry(self, key: str, record: Record) -> StoredEntry[Record]:
        parsed = keys.parse(key)
        assert parsed is not None, f"unrecognized store key: {key}"
        return StoredEntry(key, parsed, record, self._get_create_revision(parsed), self.revision, 0)

    def _get_create_revision(self, key: Key) -> int:
        if key.kind is Kind.TASK_DESIRED and (task := self.tasks.get(key.parts[0])) is not None:
            return task.desired_create_revision
        if key.kind is Kind.WORKLOAD and (workload := self.workloads.get((key.parts[0], key.parts[1]))) is not None:
            return workload.create_revision
        existing = self.entries_of(key.kind.declaration.record_class).get(key.parts)
        return existing.create_revision if existing is not None else self.revision
