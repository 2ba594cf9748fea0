"""Build and index in-memory objects, such as nodes and tasks, from etcd entries.

A kind with a dedicated index has one method that adds an entry and one that removes it. The tables at the end of the
module list these methods, and all other kinds are indexed by their keys. The indexes always match the entries exactly,
and `state_machine` decides which entries exist.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any, TypeVar

from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import (
    ClusterRecord,
    CoordinatorRecord,
    EventRecord,
    LeaderRecord,
    NodeInfo,
    NodeSpec,
    NodeStatus,
    Record,
    Suspicion,
    TaskDesired,
    TaskObserved,
    WorkloadRecord,
)
from cloudless.core.state.cluster_view import (
    Authority,
    Candidate,
    Enrolment,
    Node,
    Quarantined,
    Task,
    Token,
    Workload,
)
from cloudless.core.state.identity_tables import TrustTables
from cloudless.core.state.store_events import MalformedEntry, R, StoredEntry

Entry = StoredEntry[Record] | MalformedEntry
IndexKey = TypeVar("IndexKey")


class Indexes:
    """The read side of a `StateMachine`, which implements all of `View` except the revision."""

    def __init__(self) -> None:
        self._entries: dict[str, Entry] = {}
        self._cluster: ClusterRecord | None = None
        self._nodes: dict[str, Node] = {}
        self._workloads: dict[tuple[str, str], Workload] = {}
        self._aliased: dict[tuple[str, str], Workload] = {}
        self._tasks: dict[str, Task] = {}
        self._stray_observed: dict[str, int] = {}
        self._coordinators: dict[str, CoordinatorRecord] = {}
        self._events: dict[str, EventRecord] = {}
        self._trust = TrustTables()
        self._quarantined: dict[str, Quarantined] = {}
        self._candidates: dict[str, Candidate] = {}
        self._suspicions: dict[int, dict[str, Suspicion]] = {}
        self._by_kind: dict[type[Record], dict[tuple[str, ...], StoredEntry[Any]]] = {}
        self._tasks_of: dict[tuple[str, str], dict[str, None]] = {}
        self._tasks_on: dict[str, dict[str, None]] = {}

    @property
    def entry_count(self) -> int:
        return len(self._entries)

    @property
    def cluster(self) -> ClusterRecord | None:
        return self._cluster

    @property
    def nodes(self) -> Mapping[str, Node]:
        return self._nodes

    @property
    def workloads(self) -> Mapping[tuple[str, str], Workload]:
        return self._workloads

    @property
    def aliased(self) -> Mapping[tuple[str, str], Workload]:
        return self._aliased

    @property
    def tasks(self) -> Mapping[str, Task]:
        return self._tasks

    @property
    def coordinators(self) -> Mapping[str, CoordinatorRecord]:
        return self._coordinators

    @property
    def events(self) -> Mapping[str, EventRecord]:
        return self._events

    @property
    def authorities(self) -> Mapping[str, Authority]:
        return self._trust.authorities

    @property
    def tokens(self) -> Mapping[str, Token]:
        return self._trust.tokens

    @property
    def identities(self) -> Mapping[tuple[str, str], Enrolment]:
        return self._trust.identities

    @property
    def quarantined(self) -> Mapping[str, Quarantined]:
        return self._quarantined

    @property
    def stray_observed(self) -> Mapping[str, int]:
        return self._stray_observed

    def tasks_of(self, namespace: str, workload: str) -> Collection[str]:
        return self._tasks_of.get((namespace, workload), {}).keys()

    def tasks_on(self, node_id: str) -> Collection[str]:
        return self._tasks_on.get(node_id, {}).keys()

    def candidates(self) -> tuple[Candidate, ...]:
        return tuple(sorted(self._candidates.values(), key=lambda candidate: candidate.term))

    def suspicions(self, term: int) -> Mapping[str, Suspicion]:
        return self._suspicions.get(term, {})

    def entries_of(self, record_class: type[R]) -> Mapping[tuple[str, ...], StoredEntry[R]]:
        return self._by_kind.get(record_class, {})

    def keys(self) -> Collection[str]:
        """Return all store keys, including keys whose values could not be decoded."""
        return self._entries.keys()

    def mod_revision(self, key: str) -> int:
        """Return the etcd modification revision of `key`, or 0 if the key does not exist."""
        entry = self._entries.get(key)
        return entry.mod_revision if entry else 0

    # --- one pair of methods per kind ---

    def _index_cluster(self, entry: StoredEntry[Record]) -> None:
        assert isinstance(entry.record, ClusterRecord)
        self._cluster = entry.record

    def _unindex_cluster(self, entry: StoredEntry[Record]) -> None:
        self._cluster = None

    def _index_coordinator(self, entry: StoredEntry[Record]) -> None:
        assert isinstance(entry.record, CoordinatorRecord)
        self._coordinators[entry.parsed.parts[0]] = entry.record

    def _unindex_coordinator(self, entry: StoredEntry[Record]) -> None:
        self._coordinators.pop(entry.parsed.parts[0], None)

    def _index_candidate(self, entry: StoredEntry[Record]) -> None:
        assert isinstance(entry.record, LeaderRecord)
        self._candidates[entry.key] = Candidate(entry.key, entry.record, entry.create_revision)

    def _unindex_candidate(self, entry: StoredEntry[Record]) -> None:
        self._candidates.pop(entry.key, None)

    def _index_suspicion(self, entry: StoredEntry[Record]) -> None:
        assert isinstance(entry.record, Suspicion)
        term, coordinator_id = entry.parsed.parts
        self._suspicions.setdefault(int(term), {})[coordinator_id] = entry.record

    def _unindex_suspicion(self, entry: StoredEntry[Record]) -> None:
        term, coordinator_id = int(entry.parsed.parts[0]), entry.parsed.parts[1]
        suspicions = self._suspicions.get(term, {})
        suspicions.pop(coordinator_id, None)
        if not suspicions:
            self._suspicions.pop(term, None)

    def _index_node(self, entry: StoredEntry[Record]) -> None:
        node_id = entry.parsed.parts[0]
        node = self._nodes.get(node_id) or Node(node_id)
        match entry.record:
            case NodeSpec() as spec:
                node = replace(node, spec=spec, spec_revision=entry.mod_revision)
            case NodeInfo() as info:
                node = replace(node, info=info, info_revision=entry.mod_revision)
            case NodeStatus() as status:
                node = replace(node, status=status, status_revision=entry.mod_revision)
        self._nodes[node_id] = node

    def _unindex_node(self, entry: StoredEntry[Record]) -> None:
        node_id = entry.parsed.parts[0]
        node = self._nodes[node_id]
        match entry.parsed.kind:
            case Kind.NODE_SPEC:
                node = replace(node, spec=NodeSpec(), spec_revision=0)
            case Kind.NODE_INFO:
                node = replace(node, info=None, info_revision=0)
            case _:
                node = replace(node, status=None, status_revision=0)
        if node.spec_revision or node.info_revision or node.status_revision:
            self._nodes[node_id] = node
        else:
            del self._nodes[node_id]

    def _index_workload(self, entry: StoredEntry[Record]) -> None:
        assert isinstance(entry.record, WorkloadRecord)
        namespace, name = entry.parsed.parts
        self._workloads[namespace, name] = Workload(entry.record, entry.create_revision, entry.mod_revision)
        if entry.record.spec.service.aliases:
            self._aliased[namespace, name] = self._workloads[namespace, name]
        else:
            self._aliased.pop((namespace, name), None)

    def _unindex_workload(self, entry: StoredEntry[Record]) -> None:
        namespace, name = entry.parsed.parts
        self._workloads.pop((namespace, name), None)
        self._aliased.pop((namespace, name), None)

    def _index_task_desired(self, entry: StoredEntry[Record]) -> None:
        desired = entry.record
        assert isinstance(desired, TaskDesired)
        task_id = entry.parsed.parts[0]
        existing = self._tasks.get(task_id)
        if existing is not None:
            self._remove_task_from_indexes(existing.desired)
            observed = existing.observed, existing.observed_revision
            task = Task(desired, entry.mod_revision, entry.create_revision, *observed)
        else:
            task = Task(desired, entry.mod_revision, entry.create_revision, *self._pop_stray_report(task_id))
        self._tasks[task_id] = task
        self._tasks_of.setdefault((desired.namespace, desired.workload), {})[task_id] = None
        self._tasks_on.setdefault(desired.node_id, {})[task_id] = None

    def _pop_stray_report(self, task_id: str) -> tuple[TaskObserved | None, int]:
        self._stray_observed.pop(task_id, None)
        entry = self._entries.get(keys.task_observed(task_id))
        if isinstance(entry, StoredEntry) and isinstance(entry.record, TaskObserved):
            return entry.record, entry.mod_revision
        return None, 0

    def _unindex_task_desired(self, entry: StoredEntry[Record]) -> None:
        task_id = entry.parsed.parts[0]
        task = self._tasks.pop(task_id)
        self._remove_task_from_indexes(task.desired)
        if task.observed is not None:
            self._stray_observed[task_id] = task.observed_revision

    def _remove_task_from_indexes(self, desired: TaskDesired) -> None:
        _remove_from_index(self._tasks_of, (desired.namespace, desired.workload), desired.id)
        _remove_from_index(self._tasks_on, desired.node_id, desired.id)

    def _index_task_observed(self, entry: StoredEntry[Record]) -> None:
        assert isinstance(entry.record, TaskObserved)
        task_id = entry.parsed.parts[0]
        task = self._tasks.get(task_id)
        if task is None:
            self._stray_observed[task_id] = entry.mod_revision
        else:
            desired = task.desired, task.desired_revision, task.desired_create_revision
            self._tasks[task_id] = Task(*desired, entry.record, entry.mod_revision)

    def _unindex_task_observed(self, entry: StoredEntry[Record]) -> None:
        task_id = entry.parsed.parts[0]
        self._stray_observed.pop(task_id, None)
        task = self._tasks.get(task_id)
        if task is not None:
            self._tasks[task_id] = task._replace(observed=None, observed_revision=0)

    def _index_event(self, entry: StoredEntry[Record]) -> None:
        assert isinstance(entry.record, EventRecord)
        self._events[entry.parsed.parts[0]] = entry.record

    def _unindex_event(self, entry: StoredEntry[Record]) -> None:
        self._events.pop(entry.parsed.parts[0], None)

    def _index_trust(self, entry: StoredEntry[Record]) -> None:
        self._trust.index(entry)
        self._index_by_kind(entry)

    def _unindex_trust(self, entry: StoredEntry[Record]) -> None:
        self._trust.unindex(entry)
        self._unindex_by_kind(entry)

    def _index_by_kind(self, entry: StoredEntry[Record]) -> None:
        self._by_kind.setdefault(entry.parsed.kind.declaration.record_class, {})[entry.parsed.parts] = entry

    def _unindex_by_kind(self, entry: StoredEntry[Record]) -> None:
        self._by_kind[entry.parsed.kind.declaration.record_class].pop(entry.parsed.parts, None)


def _remove_from_index(index: dict[IndexKey, dict[str, None]], key: IndexKey, task_id: str) -> None:
    task_ids = index.get(key)
    if task_ids is not None:
        task_ids.pop(task_id, None)
        if not task_ids:
            del index[key]


_Fold = Callable[[Indexes, StoredEntry[Record]], None]

INDEX: dict[Kind, _Fold] = {
    **dict.fromkeys(Kind, Indexes._index_by_kind),
    Kind.CLUSTER: Indexes._index_cluster,
    Kind.COORDINATOR: Indexes._index_coordinator,
    Kind.ELECTION: Indexes._index_candidate,
    Kind.SUSPICION: Indexes._index_suspicion,
    Kind.NODE_SPEC: Indexes._index_node,
    Kind.NODE_INFO: Indexes._index_node,
    Kind.NODE_STATUS: Indexes._index_node,
    Kind.WORKLOAD: Indexes._index_workload,
    Kind.TASK_DESIRED: Indexes._index_task_desired,
    Kind.TASK_OBSERVED: Indexes._index_task_observed,
    Kind.EVENT: Indexes._index_event,
    Kind.AUTHORITY: Indexes._index_trust,
    Kind.TOKEN: Indexes._index_trust,
    Kind.IDENTITY: Indexes._index_trust,
}
UNINDEX: dict[Kind, _Fold] = {
    **dict.fromkeys(Kind, Indexes._unindex_by_kind),
    Kind.CLUSTER: Indexes._unindex_cluster,
    Kind.COORDINATOR: Indexes._unindex_coordinator,
    Kind.ELECTION: Indexes._unindex_candidate,
    Kind.SUSPICION: Indexes._unindex_suspicion,
    Kind.NODE_SPEC: Indexes._unindex_node,
    Kind.NODE_INFO: Indexes._unindex_node,
    Kind.NODE_STATUS: Indexes._unindex_node,
    Kind.WORKLOAD: Indexes._unindex_workload,
    Kind.TASK_DESIRED: Indexes._unindex_task_desired,
    Kind.TASK_OBSERVED: Indexes._unindex_task_observed,
    Kind.EVENT: Indexes._unindex_event,
    Kind.AUTHORITY: Indexes._unindex_trust,
    Kind.TOKEN: Indexes._unindex_trust,
    Kind.IDENTITY: Indexes._unindex_trust,
}
