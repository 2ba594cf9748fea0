"""Cache the serialized protobuf messages of workloads.

Without the cache, listing a thousand workloads would sort them and count all their tasks on every request. An entry is
invalidated by any change that could affect it: a change to the workload, to one of its tasks, or to a node that runs or
could run one of its tasks. An unreadable store entry invalidates the whole cache.

Workloads are identified as `NAMESPACE/NAME`, the same format that page tokens use.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from cloudless.coordinator.identity.caller import is_viewer
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.manifest import redact_record
from cloudless.core.model import RunState, TaskDesired, WorkloadMode, WorkloadRecord
from cloudless.core.orchestration import summarize_workload
from cloudless.core.orchestration.runs.status import (
    find_last_result,
    find_pre_deploy_error,
    is_automation_paused,
    read_history,
    uses_runs,
)
from cloudless.core.state import Applied, Transition, View, Workload
from cloudless.rpc import codec
from cloudless.rpc.v1 import workload_pb2 as pb

_RELEVANT_KINDS = frozenset({None, *(kind for kind in Kind if kind.declaration.affects_workloads)})


class WorkloadMessageCache:
    """A cache of workload messages, each serialized as an entry of a ListWorkloadsResponse."""

    def __init__(self, replica: Replica) -> None:
        self._view = replica.machine
        self._unredacted: dict[str, bytes] = {}
        self._redacted: dict[str, bytes] = {}
        """Redacted entries for callers that may not see passwords."""
        self._per_node: set[str] = set()
        """Names of the cached per-node workloads, whose task count depends on every node."""
        self._names: dict[str, list[str]] = {}
        """Sorted workload names by namespace. The key "" holds the names in all namespaces."""
        replica.listen(self._on_applied)

    def get_message(self, workload: Workload) -> pb.Workload:
        """Return the protobuf message for a workload, including its current task counts."""
        (entry,) = self.get_entries([f"{workload.record.namespace}/{workload.record.name}"])
        return pb.ListWorkloadsResponse.FromString(entry).workloads[0]

    def list_names(self, namespace: str, selector: Mapping[str, str]) -> list[str]:
        """Return the sorted names of the workloads in a namespace that match a label selector.

        An empty `namespace` selects all namespaces. The list may be cached, so callers must not modify it.
        """
        names = self._names.get(namespace)
        if names is None:
            names = sorted("/".join(ref) for ref in self._view.workloads if namespace in ("", ref[0]))
            if names:  # do not cache empty results: callers can request arbitrary namespaces
                self._names[namespace] = names
        if not selector:
            return names
        return [name for name in names if selector.items() <= self._get(name).record.labels.items()]

    def get_entries(self, names: Iterable[str]) -> list[bytes]:
        """Return the serialized protobuf messages of the named workloads. Sensitive values are redacted for users with
        the viewer role.
        """
        redact = is_viewer()
        cache = self._redacted if redact else self._unredacted
        return [cache.get(name) or cache.setdefault(name, self._serialize_entry(name, redact)) for name in names]

    def _get(self, name: str) -> Workload:
        namespace, _, name = name.partition("/")
        return self._view.workloads[namespace, name]

    def _serialize_entry(self, name: str, redact: bool) -> bytes:
        workload, response = self._get(name), pb.ListWorkloadsResponse()
        if workload.record.spec.mode is WorkloadMode.PER_NODE:
            self._per_node.add(name)
        _fill_message(response.workloads.add(), self._view, workload, redact)
        entry: bytes = response.SerializeToString()
        return entry

    def _on_applied(self, applied: Applied) -> None:
        for transition in applied.transitions:
            if transition.kind in _RELEVANT_KINDS and (self._names or self._unredacted or self._redacted):
                self._invalidate_for(transition)

    def _invalidate_for(self, transition: Transition) -> None:
        records = (transition.before, transition.after)
        match transition.kind:
            case Kind.WORKLOAD:
                namespace, name = _parse_key_parts(transition)
                self._invalidate(f"{namespace}/{name}")
                if transition.before is None or transition.after is None:
                    self._names.pop(namespace, None)
                    self._names.pop("", None)
            case Kind.RUNS:
                self._invalidate("/".join(_parse_key_parts(transition)))
            case Kind.TASK_DESIRED:
                self._invalidate_owners(record for record in records if isinstance(record, TaskDesired))
            case Kind.TASK_OBSERVED:
                if (task := self._view.tasks.get(_parse_key_parts(transition)[0])) is not None:
                    self._invalidate_owners([task.desired])
            case Kind.NODE_SPEC | Kind.NODE_INFO | Kind.NODE_STATUS:
                tasks = self._view.tasks_on(_parse_key_parts(transition)[0])
                self._invalidate_owners(self._view.tasks[task_id].desired for task_id in tasks)
                while self._per_node:
                    self._invalidate(self._per_node.pop())
            case _:
                for cache in (self._unredacted, self._redacted, self._per_node, self._names):
                    cache.clear()

    def _invalidate_owners(self, tasks: Iterable[TaskDesired]) -> None:
        for task in tasks:
            self._invalidate(f"{task.namespace}/{task.workload}")

    def _invalidate(self, name: str) -> None:
        self._unredacted.pop(name, None)
        self._redacted.pop(name, None)
        self._per_node.discard(name)


def _parse_key_parts(transition: Transition) -> tuple[str, ...]:
    parsed = keys.parse(transition.key)
    assert parsed is not None
    return parsed.parts


def to_workload(view: View, workload: Workload) -> pb.Workload:
    """Convert a workload to a protobuf message that includes its task counts. Sensitive values are redacted for users
    with the viewer role.
    """
    message = pb.Workload()
    _fill_message(message, view, workload, is_viewer())
    return message


def _fill_message(message: pb.Workload, view: View, workload: Workload, redact: bool) -> None:
    record = redact_record(workload.record) if redact else workload.record
    codec.write_into(record, message.record)
    message.revision = workload.mod_revision
    summary, counts = summarize_workload(view, record.namespace, record.name), message.summary
    counts.desired = summary.desired
    counts.active = summary.active
    counts.running = summary.running
    counts.ready = summary.ready
    counts.unknown = summary.unknown
    counts.pending = summary.pending
    counts.updated = summary.updated
    counts.failed = summary.ended_failed
    counts.state = summary.state.value
    counts.completed = summary.completed
    counts.restarting = summary.restarting
    counts.prefetch_failures = summary.prefetch_failures
    if uses_runs(view, record):
        counts.runs.CopyFrom(_summarize_runs(view, workload.record))


def _summarize_runs(view: View, record: WorkloadRecord) -> pb.RunSummary:
    history = read_history(view, record)
    last = find_last_result(history) if record.spec.schedule else None
    return pb.RunSummary(
        running=sum(run.state is RunState.RUNNING for run in history.runs),
        pending=sum(run.state is RunState.PENDING for run in history.runs),
        next_due_ms=0 if is_automation_paused(view) else history.next_due_ms,
        last_failed=last is not None and last.failed,
        pre_deploy_error=find_pre_deploy_error(view, record),
    )
