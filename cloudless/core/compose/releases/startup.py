"""Carry out the restarts and starts of `compose up` in the cluster, so that they do not depend on the client.

A restart is a rollout, and rollouts follow the dependency order. Restarts are therefore part of the apply's
transaction. Scaling up does not follow that order, so the apply only marks a stopped service as pending, and the leader
starts the service when its dependencies are ready. The mark is an annotation of the workload. Applying a manifest
without the annotation, as `compose stop` does, or deleting the workload cancels the start.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.compose.releases.services import as_started, is_stopped, list_services, with_pending_start
from cloudless.core.compose_labels import PENDING_START_ANNOTATION
from cloudless.core.model import StartAfter, WorkloadRecord
from cloudless.core.orchestration.per_node_planner import count_desired_tasks
from cloudless.core.orchestration.revisions import RESTARTED, SpecChange, change_spec, renew_template
from cloudless.core.orchestration.start_order.conditions import check_condition
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.secrets import renew_secrets
from cloudless.core.state.cluster_view import View, Workload
from cloudless.core.tasks.task_template import same_task_template
from cloudless.core.volumes.claims import list_claims

Updates = Mapping[str, SpecChange]
"""The changes that one transaction makes to the workloads of a namespace, keyed by workload name."""


@dataclass(frozen=True, slots=True)
class Restart:
    """A request to replace the tasks of a service.

    `new_values` selects the newest secrets and configs even after a rollback. With `recreate`, the new containers do
    not keep the files of the old containers.
    """

    workload: str
    new_values: bool = False
    recreate: bool = False


def add_restarts(view: View, namespace: str, updates: Updates, restarts: Sequence[Restart], now_ms: int) -> Updates:
    """Add restarts to the updates of an apply. A service that is not deployed needs no restart."""
    deployed, result = list_services(view, namespace), dict(updates)
    for restart in restarts:
        if (existing := deployed.get(restart.workload)) is None:
            continue
        applied = updates[existing.name].record if existing.name in updates else existing
        is_updated = not same_task_template(existing.spec, applied.spec)
        spec = renew_secrets(view, applied, restart.new_values)
        renewed = renew_template(view, existing, now_ms, "" if is_updated else RESTARTED, spec)
        record = replace(with_metadata(renewed.record, applied), failed_pre_deploy_run=applied.failed_pre_deploy_run)
        if not is_updated and not restart.recreate:
            record = replace(record, resumed_generation=record.task_generation)
        result[existing.name] = replace(renewed, record=record)
    return result


def add_pending_starts(
    view: View, namespace: str, updates: Updates, starts: Sequence[str], applied: Collection[str]
) -> Updates:
    """Mark stopped services as pending. They wait only for dependencies in `applied`, which supports `--no-deps`."""
    deployed, result = list_services(view, namespace), dict(updates)
    for name in starts:
        update = updates.get(name) or (SpecChange(deployed[name]) if name in deployed else None)
        if update is not None and is_stopped(update.record):
            awaited = (dependency.workload for dependency in update.record.spec.after if dependency.workload in applied)
            result[name] = replace(update, record=with_pending_start(update.record, awaited))
    return result


def with_metadata(record: WorkloadRecord, source: WorkloadRecord) -> WorkloadRecord:
    """Copy the parts of a workload record that come from the manifest but are not in the spec."""
    return replace(
        record,
        labels=source.labels,
        annotations=source.annotations,
        env_names=source.env_names,
        defaults_level=source.defaults_level,
    )


def plan_pending_start(view: View, workload: Workload, now_ms: int) -> Change | None:
    """Return the change that starts a pending service, or None if the service must still wait.

    If a user has already started or scaled the service, the change only removes the annotations.
    """
    record = workload.record
    if record.deleted_at_ms or (is_stopped(record) and not _may_start(view, record, now_ms)):
        return None
    started = as_started(record)
    # A task that had exited on its own before the stop would still occupy its slot.
    if is_stopped(record) and any(task.ended and task.wanted for task in tasks_of(view, record.namespace, record.name)):
        update = renew_template(view, record, now_ms, RESTARTED, started.spec)
        update = replace(update, record=replace(update.record, resumed_generation=update.record.task_generation))
    else:
        update = change_spec(view, record, started.spec, now_ms)
    key = keys.workload(record.namespace, record.name)
    return Change(
        puts=(PutRecord(key, with_metadata(update.record, started)), *update.puts),
        deletes=update.deletes,
        preconditions=(Precondition(key, workload.mod_revision),),
        reason=f"start service {record.namespace}/{record.name}",
    )


def shares_claim(record: WorkloadRecord, other: WorkloadRecord) -> bool:
    return not set(list_claims(record.spec.volumes)).isdisjoint(list_claims(other.spec.volumes))


def _may_start(view: View, record: WorkloadRecord, now_ms: int) -> bool:
    """Return whether the dependencies are ready and no removed service can still write to the service's volumes."""
    records = (workload.record for (namespace, _), workload in view.workloads.items() if namespace == record.namespace)
    if any(other.deleted_at_ms and shares_claim(record, other) for other in records):
        return False
    awaited = record.annotations[PENDING_START_ANNOTATION].split(",")
    dependencies = (dependency for dependency in record.spec.after if dependency.workload in awaited)
    return all(_is_met(view, record.namespace, dependency, now_ms) for dependency in dependencies)


def _is_met(view: View, namespace: str, dependency: StartAfter, now_ms: int) -> bool:
    workload = view.workloads.get((namespace, dependency.workload))
    if workload is not None and not is_stopped(workload.record) and not count_desired_tasks(view, workload.record):
        return True  # Like Docker Compose, skip a dependency that is scaled to 0.
    if workload is not None and workload.record.failed_pre_deploy_run:
        return False
    return check_condition(view, namespace, dependency, now_ms, {}) is None
