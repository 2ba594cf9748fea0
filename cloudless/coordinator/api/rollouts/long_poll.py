"""Hold a GetRollout request until a workload, its rollout record or one of its tasks changes (a long poll).

Store revisions are the same on all coordinators, so a client can continue on any of them. Other changes, such as those
of nodes, do not end the wait. The client sees their effects when the wait expires.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess, deadline_s
from cloudless.core import keys
from cloudless.core.model import RunHistory, TaskDesired, TaskObserved, WorkloadRecord
from cloudless.core.orchestration import find_rollout
from cloudless.core.orchestration.readiness import available_in_s
from cloudless.core.state import Applied, Transition, View
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1.workload_pb2 import GetRolloutRequest

WAIT_S_MAX = 5.0
WAIT_NAMES_MAX = 100


async def wait_for_change(access: StateAccess, request: GetRolloutRequest, context: Any) -> float:
    """Wait as the request specifies, and return the seconds that were spent waiting. Raises InvalidSpec."""
    _validate_wait(request)
    namespace, names = request.namespace or "default", {request.name, *request.wait_names}
    if not request.wait_s or any(_has_changed(access.view, namespace, name, request.wait_revision) for name in names):
        return 0.0
    record_keys = {
        build_key(namespace, name) for name in names for build_key in (keys.workload, keys.rollout, keys.runs)
    }
    changed, started_s = asyncio.Event(), access.clock.monotonic_s()

    def on_applied(applied: Applied) -> None:
        for transition in applied.transitions:
            task = _find_task(access.view, transition)
            if transition.key in record_keys or (task and task.namespace == namespace and task.workload in names):
                return changed.set()

    unsubscribe = access.replica.listen(on_applied)
    try:
        with suppress(TimeoutError):  # The other half of the deadline is reserved for the read.
            async with asyncio.timeout(min(request.wait_s, WAIT_S_MAX, deadline_s(context) / 2)):
                await changed.wait()
    finally:
        unsubscribe()
    return access.clock.monotonic_s() - started_s


def find_available_in_s(view: View, record: WorkloadRecord, now_ms: int) -> float | None:
    """Return the seconds until the next task has been ready for `minReady`, which changes no record."""
    tasks = (view.tasks[task_id] for task_id in view.tasks_of(record.namespace, record.name))
    delays_s = (available_in_s(task, record.spec.rollout.min_ready_s, now_ms) for task in tasks)
    return min(filter(None, delays_s), default=None)


def _validate_wait(request: GetRolloutRequest) -> None:
    if not request.wait_s >= 0:  # also rejects NaN
        raise InvalidSpec([FieldViolation("wait_s", "must be a non-negative number of seconds")])
    if len(request.wait_names) > WAIT_NAMES_MAX:
        raise InvalidSpec([FieldViolation("wait_names", f"must not have more than {WAIT_NAMES_MAX} entries")])


def _has_changed(view: View, namespace: str, name: str, revision: int) -> bool:
    workload = view.workloads.get((namespace, name))
    if workload is None or workload.mod_revision > revision:
        return True
    return any(modified > revision for modified in _list_status_revisions(view, workload.record))


def _list_status_revisions(view: View, record: WorkloadRecord) -> Iterator[int]:
    if (rollout := find_rollout(view, record)) is not None:
        yield rollout.mod_revision
    if (runs := view.entries_of(RunHistory).get((record.namespace, record.name))) is not None:
        yield runs.mod_revision
    for task_id in view.tasks_of(record.namespace, record.name):
        task = view.tasks[task_id]
        yield max(task.desired_revision, task.observed_revision)


def _find_task(view: View, transition: Transition) -> TaskDesired | None:
    record = transition.after or transition.before
    if isinstance(record, TaskObserved) and (task := view.tasks.get(record.task_id)) is not None:
        return task.desired
    return record if isinstance(record, TaskDesired) else None
