"""Present the cluster state as if some records had already been written.

A later step of a transaction can then build on an earlier step. Records keep their stored revision, which is 0 for a
new record, so preconditions that are derived from this view apply to the real state.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any, cast

from cloudless.core import keys
from cloudless.core.model import ArtifactRecord, ComposeProjectRecord, ConfigRecord, SecretRecord, WorkloadRecord
from cloudless.core.plan import PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.state.store_events import R, StoredEntry


def with_pending_writes(view: View, puts: Iterable[PutRecord]) -> View:
    """Apply the writes to artifacts, secrets, configs, projects and existing workloads. Other writes are ignored."""
    return cast("View", _PendingView(view, puts))


class _PendingView:
    def __init__(self, view: View, puts: Iterable[PutRecord]) -> None:
        self._view = view
        self._entries: dict[type[Any], dict[tuple[str, ...], StoredEntry[Any]]] = {
            record_class: dict(view.entries_of(record_class))
            for record_class in (ArtifactRecord, ComposeProjectRecord, SecretRecord, ConfigRecord)
        }
        self.workloads = dict(view.workloads)
        for put in puts:
            record = put.record
            if isinstance(record, WorkloadRecord) and (ref := (record.namespace, record.name)) in self.workloads:
                self.workloads[ref] = replace(self.workloads[ref], record=record)
            elif isinstance(record, ArtifactRecord | ComposeProjectRecord | SecretRecord) and (
                key := keys.parse(put.key)
            ):
                entry = self._entries[type(record)].get(key.parts) or StoredEntry(put.key, key, record, 0, 0, 0)
                self._entries[type(record)][key.parts] = entry._replace(record=record)
        self.aliased = {ref: self.workloads[ref] for ref in view.aliased}

    def __getattr__(self, name: str) -> Any:
        return getattr(self._view, name)

    def entries_of(self, record_class: type[R]) -> Mapping[tuple[str, ...], StoredEntry[R]]:
        return self._entries[record_class] if record_class in self._entries else self._view.entries_of(record_class)
