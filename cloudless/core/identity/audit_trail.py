"""Decide which events enter the audit trail, and which entries it discards.

Above the size limit, the actor with the most data loses its oldest entries. A flood of denied requests or of one
user's changes therefore does not displace the entries of others.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict, deque
from collections.abc import Mapping

from cloudless.core.keys import Kind
from cloudless.core.model import AuditEntry, EventRecord
from cloudless.core.model.event import NOTIFIED_EVENTS
from cloudless.core.state.cluster_view import View
from cloudless.core.text.event_subjects import namespace_of_subject

RETENTION_MS = 90 * 86_400_000
EXPIRY_STEP_MAX_MS = 3 * 86_400_000
"""The period that can expire in one pass. A clock that is far ahead must not erase the whole trail."""
SIZE_MAX_BYTES = 16 << 20
QUOTA_SHARE_MAX = 0.02
PREFIX = Kind.AUDIT_ENTRY.declaration.prefix


def is_audited(event: EventRecord) -> bool:
    return bool(event.actor) or event.kind in ("AccessRefused", "Enrolled") or event.kind in NOTIFIED_EVENTS


def build_key(event: EventRecord) -> str:
    return Kind.AUDIT_ENTRY.declaration.build_key(event.id, event.actor.replace("/", "+"))


def build_time_key(at_ms: int) -> str:
    """Return a key that precedes all entries from `at_ms` on. The ID of an event starts with its time."""
    return f"{PREFIX}{max(0, at_ms):013d}"


def build_entry(view: View, event: EventRecord) -> AuditEntry:
    return AuditEntry(event=event, namespace=find_namespace(view, event.subject))


def find_namespace(view: View, subject: str) -> str:
    """Return the namespace of an event's subject, or "" if the subject is cluster-wide or a task that was deleted."""
    kind, _, task_id = subject.partition("/")
    task = view.tasks.get(task_id) if kind == "task" else None
    return task.desired.namespace if task is not None else namespace_of_subject(subject)


def compute_size_limit_bytes(quota_bytes: int) -> int:
    return min(SIZE_MAX_BYTES, int(quota_bytes * QUOTA_SHARE_MAX))


def select_discarded(sizes_bytes: Mapping[str, int], limit_bytes: int, now_ms: int) -> list[str]:
    """Return the keys to delete, given the size of the entry under each key."""
    oldest_time = min(sizes_bytes, default="").removeprefix(PREFIX).partition("-")[0]
    oldest_ms = int(oldest_time) if oldest_time.isdecimal() else now_ms
    first_key = build_time_key(min(now_ms - RETENTION_MS, oldest_ms + EXPIRY_STEP_MAX_MS))
    discarded: list[str] = []
    keys_by_actor: defaultdict[str, deque[str]] = defaultdict(deque)
    bytes_by_actor: Counter[str] = Counter()
    for key in sorted(sizes_bytes):
        actor = key.rpartition("/")[2]
        if key < first_key:
            discarded.append(key)
        else:
            keys_by_actor[actor].append(key)
            bytes_by_actor[actor] += sizes_bytes[key]
    excess_bytes = bytes_by_actor.total() - limit_bytes
    largest_first = sorted((-size_bytes, actor) for actor, size_bytes in bytes_by_actor.items())
    while excess_bytes > 0:
        negated_bytes, actor = largest_first[0]
        key = keys_by_actor[actor].popleft()
        discarded.append(key)
        excess_bytes -= sizes_bytes[key]
        heapq.heapreplace(largest_first, (negated_bytes + sizes_bytes[key], actor))
    return discarded
