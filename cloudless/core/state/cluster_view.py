"""A read-only view of the cluster state, including its nodes, workloads and tasks.

A `View` is the read side of the state machine itself, not a copy. Planners never await, so everything that one planner
reads belongs to a single revision. The objects are frozen, so callers may keep them.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from cloudless.core import keys
from cloudless.core.model import (
    HOSTNAME_LABEL,
    NODE_LABEL,
    AuthorityRecord,
    ClusterRecord,
    CoordinatorRecord,
    Desired,
    EventRecord,
    ExecutorKind,
    IdentityRecord,
    LeaderRecord,
    NodeCondition,
    NodeInfo,
    NodePhase,
    NodeSpec,
    NodeStatus,
    Reachability,
    Suspicion,
    TaskDesired,
    TaskObserved,
    TaskState,
    TokenRecord,
    WorkloadRecord,
)
from cloudless.core.model.node import REBOOT_LABEL
from cloudless.core.model.node_condition import AGENT_TOO_OLD, POOL_BROKEN, RUNTIME_FAILURES, TUNNEL_DOWN
from cloudless.core.plan import Precondition
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.store_events import R, StoredEntry
from cloudless.core.tasks.state_transitions import is_final
from cloudless.core.versions import has_reached
from cloudless.errors import Conflict


@dataclass(frozen=True, slots=True)
class Node:
    """A node's three records and their mod revisions. A revision of 0 means that the record does not exist."""

    id: str
    spec: NodeSpec = field(default_factory=NodeSpec)
    info: NodeInfo | None = None
    status: NodeStatus | None = None
    spec_revision: int = 0
    info_revision: int = 0
    status_revision: int = 0

    @property
    def reachable(self) -> bool:
        return self.status is not None and self.status.reachability is Reachability.REACHABLE

    @property
    def conditions(self) -> tuple[NodeCondition, ...]:
        """The conditions that affect scheduling. Warnings and the last report of an unreachable node are excluded."""
        if self.info is None or not self.info.conditions or not self.reachable:
            return ()
        return tuple(condition for condition in self.info.conditions if not condition.warning)

    @property
    def runtime_failure(self) -> NodeCondition | None:
        """The condition that reports a failure of the container runtime or the disk, if the node has one."""
        return next((condition for condition in self.conditions if condition.kind in RUNTIME_FAILURES), None)

    @property
    def pool_failure(self) -> NodeCondition | None:
        """The pool's failure in the node's last report, even if the node has become unreachable since."""
        conditions = self.info.conditions if self.info is not None else ()
        return next((condition for condition in conditions if condition.kind == POOL_BROKEN), None)

    @property
    def is_isolated(self) -> bool:
        """Whether the node is online, but its tasks cannot reach other nodes."""
        return any(condition.kind == TUNNEL_DOWN for condition in self.conditions)

    @property
    def has_old_agent(self) -> bool:
        """Whether the agent may ignore fields of a request, even if the node has become unreachable since."""
        return self.info is not None and any(condition.kind == AGENT_TOO_OLD for condition in self.info.conditions)

    @property
    def schedulable(self) -> bool:
        """Whether new tasks may be placed on this node."""
        return self.reachable and self.info is not None and not (self.spec.cordoned or self.spec.draining)

    @property
    def in_planned_reboot(self) -> bool:
        return self.spec.cordoned and REBOOT_LABEL in self.spec.labels

    def retains(self, task: Task) -> bool:
        """Return whether a task waits for the node's planned reboot, however long it takes, instead of being lost."""
        return self.in_planned_reboot and task.wanted and not (task.desired.run or task.desired.protected_volume_ids)

    @property
    def labels(self) -> Mapping[str, str]:
        """The node's labels, merged from built-in labels, labels that the agent reports and labels that a user has set.
        Labels that a user has set override the labels that the agent reports.

        An agent cannot use its labels to claim another node's ID.
        """
        name, own = (self.info.name, self.info.labels) if self.info else ("", {})
        return {HOSTNAME_LABEL: name or self.id, **own, NODE_LABEL: self.id, **self.spec.labels}

    def phase(self, live_tasks: int) -> NodePhase:
        """Return the node's lifecycle phase for display. The phase also depends on the number of unfinished tasks on
        the node.
        """
        if self.info is None or self.status is None:
            return NodePhase.ENROLLING
        if not self.reachable:
            return NodePhase.OFFLINE
        if self.spec.draining:
            return NodePhase.DRAINING if live_tasks else NodePhase.DRAINED
        return NodePhase.CORDONED if self.spec.cordoned else NodePhase.READY


class Task(NamedTuple):
    """A task's desired record and the agent's latest report about the task, if there is one."""

    desired: TaskDesired
    desired_revision: int
    desired_create_revision: int
    observed: TaskObserved | None = None
    observed_revision: int = 0

    @property
    def id(self) -> str:
        return self.desired.id

    @property
    def state(self) -> TaskState | None:
        """The last task state that the agent reported, or None if there is no report yet."""
        return self.observed.state if self.observed else None

    @property
    def ended(self) -> bool:
        return is_final(self.state)

    @property
    def wanted(self) -> bool:
        return self.desired.desired is Desired.RUNNING

    @property
    def active(self) -> bool:
        """Whether the task counts toward its workload's replica count. An active task is meant to run and has not
        terminated.
        """
        return self.wanted and not self.ended

    @property
    def is_cut_off(self) -> bool:
        return not self.wanted and self.observed is not None and self.observed.reason_code == ReasonCode.CUT_OFF

    @property
    def crashes(self) -> int:
        """The number of times in a row that the task was restarted automatically. Restarts that a user requested are
        not counted.
        """
        if self.observed is None:
            return 0
        if self.observed.retries is not None:
            return self.observed.retries
        return max(0, self.observed.restarts - self.desired.restart_attempt)


@dataclass(frozen=True, slots=True)
class Workload:
    record: WorkloadRecord
    create_revision: int
    mod_revision: int


@dataclass(frozen=True, slots=True)
class Candidate:
    """A key in the leader election queue.

    The candidate with the lowest create revision is the leader, and that revision is its term.
    """

    key: str
    record: LeaderRecord
    term: int


@dataclass(frozen=True, slots=True)
class Authority:
    record: AuthorityRecord
    mod_revision: int


@dataclass(frozen=True, slots=True)
class Token:
    record: TokenRecord
    mod_revision: int


@dataclass(frozen=True, slots=True)
class Enrolment:
    """An identity record with its mod revision."""

    record: IdentityRecord
    mod_revision: int


@dataclass(frozen=True, slots=True)
class Quarantined:
    """A stored value that this coordinator cannot read and therefore ignores."""

    key: str
    reason: str
    mod_revision: int


class View(Protocol):
    """A read-only view of the cluster state at `revision`. The `find_*` functions return None for missing objects."""

    @property
    def revision(self) -> int: ...
    @property
    def cluster(self) -> ClusterRecord | None: ...
    @property
    def nodes(self) -> Mapping[str, Node]: ...
    @property
    def workloads(self) -> Mapping[tuple[str, str], Workload]:
        """All workloads, keyed by (namespace, name)."""
        ...

    @property
    def aliased(self) -> Mapping[tuple[str, str], Workload]:
        """The workloads whose service has alternative names (aliases), keyed by (namespace, workload name)."""
        ...

    @property
    def tasks(self) -> Mapping[str, Task]: ...
    @property
    def coordinators(self) -> Mapping[str, CoordinatorRecord]: ...
    @property
    def events(self) -> Mapping[str, EventRecord]: ...
    @property
    def authorities(self) -> Mapping[str, Authority]: ...
    @property
    def tokens(self) -> Mapping[str, Token]: ...
    @property
    def identities(self) -> Mapping[tuple[str, str], Enrolment]:
        """The records of all identities that have enrolled in the cluster, keyed by (identity kind, name)."""
        ...

    @property
    def quarantined(self) -> Mapping[str, Quarantined]: ...
    @property
    def stray_observed(self) -> Mapping[str, int]:
        """Orphaned task status reports, which an agent sent for tasks that have no desired-state record in etcd.

        Each task ID maps to the modification revision of its report.
        """
        ...

    def entries_of(self, record_class: type[R]) -> Mapping[tuple[str, ...], StoredEntry[R]]:
        """Return all stored records of one kind. The result is keyed by the identifiers in each record's store key.

        Nodes, workloads, tasks, events, the cluster, coordinators and the election have only their dedicated indexes.
        """
        ...

    def tasks_of(self, namespace: str, workload: str) -> Collection[str]:
        """Return the IDs of a workload's tasks. Tasks of deleted workloads with the same name are included."""
        ...

    def tasks_on(self, node_id: str) -> Collection[str]:
        """Return the IDs of the tasks assigned to a node."""
        ...

    def candidates(self) -> tuple[Candidate, ...]:
        """Return the candidates in the leader election queue, leader first."""
        ...

    def suspicions(self, term: int) -> Mapping[str, Suspicion]:
        """Return the coordinators that have reported the leader of `term` as unreachable, keyed by ID."""
        ...


def find_record(view: View, record_class: type[R], *parts: str) -> R | None:
    """Return the record with the given key components, or None."""
    entry = view.entries_of(record_class).get(parts)
    return entry.record if entry is not None else None


def list_records(view: View, record_class: type[R]) -> list[R]:
    """Return all records of one kind, sorted by their key components."""
    entries = view.entries_of(record_class)
    return [entries[parts].record for parts in sorted(entries)]


def revision_of(view: View, key: str) -> int:
    """Return the mod revision of the record at `key`, or 0 if it does not exist. `View.entries_of` limits the kinds."""
    parsed = keys.parse(key)
    entry = view.entries_of(parsed.kind.declaration.record_class).get(parsed.parts) if parsed else None
    return entry.mod_revision if entry else 0


def record_unchanged(view: View, key: str) -> Precondition:
    """Return the precondition that the record at `key` is still as in `view`, or still absent. See `revision_of`."""
    return Precondition(key, revision_of(view, key))


def workload_unchanged(view: View, namespace: str, name: str) -> Precondition:
    """Return the precondition that a workload is still as in `view`, or still absent."""
    existing = view.workloads.get((namespace, name))
    return Precondition(keys.workload(namespace, name), existing.mod_revision if existing is not None else 0)


def find_runtime_failure(view: View, task: Task) -> NodeCondition | None:
    """Return the node condition that makes the state of a container task unknown, or None."""
    node = view.nodes.get(task.desired.node_id) if task.desired.spec.executor is ExecutorKind.DOCKER else None
    return node.runtime_failure if node is not None else None


def require_supported_agent(view: View, node_id: str, action: str) -> None:
    """Raise Conflict if the agent of a node is too old for an action, such as "export volumes"."""
    if node_id in view.nodes and view.nodes[node_id].has_old_agent:
        raise Conflict(
            f"the agent on node {node_id} is too old to {action}",
            hint=f"upgrade the agent with `cloudless upgrade {node_id}`",
        )


def feature_level_of(view: View) -> str:
    """Return the cluster's feature level, or "" if the cluster record does not exist yet."""
    return view.cluster.feature_level if view.cluster else ""


def require_level(view: View, feature: str, level: str, *, alternative: str = "") -> None:
    """Raise Conflict if the cluster has not reached `level`.

    `feature` starts the message, and ends with a plural noun such as "volume moves". `alternative` is what the user
    can do instead of upgrading.
    """
    if not has_reached(feature_level_of(view), level):
        hint = "run `cloudless cluster upgrade --finish` to complete the upgrade"
        raise Conflict(
            f"{feature} require feature level {level}", hint=f"{hint}, or {alternative}" if alternative else hint
        )
