"""Update a workload's specification and keep a history of its templates for rollbacks.

A template is identified by the generation that introduced it. A replaced template is stored as a `RevisionRecord` in
the same change. The newest `HISTORY_MAX` revisions are kept, and they are deleted with the workload.

A template that was used before gets its old generation back, so its remaining tasks do not need to be replaced.
Restoring a template is therefore cheap and exact, whether a user undoes a rollout, the leader rolls it back, or the old
manifest is applied again.

Revisions change only together with the workload record, so a precondition on that record protects all of them.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import (
    RevisionRecord,
    RolloutPhase,
    RolloutRecord,
    RunHistory,
    TaskSpec,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.plan import PutRecord
from cloudless.core.state.cluster_view import View, find_record
from cloudless.core.tasks.task_template import build_task_spec, same_task_template, with_template

HISTORY_MAX = 10
RESTARTED = "restarted by a person"
UNFINISHED = "replaced before its rollout was complete"
"""The reason stored with a template that was never fully rolled out. `undo` prefers other templates.

This value and `RESTARTED` are stored in revision records and compared later, so they must not be reworded.
"""


@dataclass(frozen=True, slots=True)
class StoredRollout:
    """A rollout record and its mod revision."""

    record: RolloutRecord
    mod_revision: int


@dataclass(frozen=True, slots=True)
class SpecChange:
    """An updated workload record and the related writes.

    `puts` does not include the write of the workload record itself.
    """

    record: WorkloadRecord
    puts: tuple[PutRecord, ...] = ()
    deletes: tuple[str, ...] = ()


def change_spec(
    view: View, record: WorkloadRecord, spec: WorkloadSpec, now_ms: int, reason: str = "", rollback_of: int = 0
) -> SpecChange:
    """Return the store update that gives a workload a new specification.

    `reason` is stored with the replaced template. See `WorkloadRecord` for `rollback_of`.
    """
    if same_task_template(record.spec, spec):
        return SpecChange(replace(record, spec=spec, generation=record.generation + 1, updated_at_ms=now_ms))
    return _change_template(
        view, record, spec, _find_matching_generation(view, record, spec), now_ms, reason, rollback_of
    )


def renew_template(
    view: View, record: WorkloadRecord, now_ms: int, reason: str, spec: WorkloadSpec | None = None
) -> SpecChange:
    """Return the store update that forces the replacement of all tasks of a workload. The update starts a new template
    generation.

    The new generation uses the current specification, or `spec` if it is given.
    """
    return _change_template(view, record, spec or record.spec, 0, now_ms, reason, rollback_of=0)


def restore_revision(
    view: View, record: WorkloadRecord, revision: RevisionRecord, now_ms: int, reason: str
) -> SpecChange:
    """Return the store update that rolls a workload back to an earlier task template. The rest of the specification is
    unchanged.
    """
    spec = with_template(record.spec, revision.spec)
    return _change_template(view, record, spec, revision.generation, now_ms, reason, rollback_of=record.task_generation)


def _change_template(
    view: View,
    record: WorkloadRecord,
    spec: WorkloadSpec,
    reused_generation: int,
    now_ms: int,
    reason: str,
    rollback_of: int,
) -> SpecChange:
    """Return the store update that changes a workload's task template. The update also maintains the revision history.

    `reused_generation` is the stored generation of that template, or 0 to assign a new generation.
    """
    generation = record.generation + 1
    if reason in ("", RESTARTED) and not _was_completed(view, record):
        reason = UNFINISHED
    stable = _stable_generation(view, record)
    dropped = {reused_generation} if reused_generation else set()
    # Until the rollout is complete, an identical template may still have tasks or be needed for a rollback.
    if is_rollout_complete(view, record):
        dropped.update(_find_matching_generations(view, record, record.spec))
    history = [number for number in record.history if number not in dropped | {record.task_generation}]
    while len(history) >= HISTORY_MAX:
        dropped.add(history.pop(1 if history[0] == stable else 0))
    history.append(record.task_generation)
    namespace, name = record.namespace, record.name
    revision = RevisionRecord(
        namespace=namespace,
        workload=name,
        workload_uid=record.uid,
        generation=record.task_generation,
        spec=record.spec,
        replaced_at_ms=now_ms,
        reason=reason,
    )
    changed = replace(
        record,
        spec=spec,
        generation=generation,
        updated_at_ms=now_ms,
        task_generation=reused_generation or generation,
        rollout_generation=generation,
        rollback_of=rollback_of,
        failed_pre_deploy_run=record.failed_pre_deploy_run if same_task_template(record.spec, spec) else 0,
        history=tuple(history),
    )
    put = PutRecord(keys.revision(namespace, name, record.task_generation), revision)
    return SpecChange(changed, (put,), tuple(keys.revision(namespace, name, old) for old in sorted(dropped)))


def find_revision(view: View, record: WorkloadRecord, generation: int) -> RevisionRecord | None:
    """Return the stored template of an earlier generation, or None if it is not in the history."""
    revision = find_record(view, RevisionRecord, record.namespace, record.name, str(generation))
    return revision if revision is not None and revision.workload_uid == record.uid else None


def find_template(view: View, record: WorkloadRecord, generation: int) -> TaskSpec | None:
    """Return the task specification of a generation, or None if it is no longer stored."""
    if generation == record.task_generation:
        return build_task_spec(record.spec)
    revision = find_revision(view, record, generation)
    return build_task_spec(revision.spec) if revision is not None else None


def find_rollout(view: View, record: WorkloadRecord) -> StoredRollout | None:
    """Return the workload's stored rollout record, or None if there is none.

    The record describes the previous rollout until the leader has written one for the newest rollout.
    """
    stored = view.entries_of(RolloutRecord).get((record.namespace, record.name))
    if stored is not None and stored.record.workload_uid == record.uid:
        return StoredRollout(stored.record, stored.mod_revision)
    return None


def is_rollout_complete(view: View, record: WorkloadRecord) -> bool:
    """Return whether the workload's newest rollout is complete. If so, no older task is needed."""
    stored = find_rollout(view, record)
    current = stored is not None and stored.record.rollout == record.rollout_generation
    return current and stored is not None and stored.record.phase is RolloutPhase.COMPLETED


def _was_completed(view: View, record: WorkloadRecord) -> bool:
    """Return whether the current template has ever been fully rolled out.

    A workload's first template is assumed to have been rolled out.
    """
    stored = find_rollout(view, record)
    if stored is None or not record.rollout_generation:
        return not record.rollout_generation
    status = stored.record
    completed = status.phase is RolloutPhase.COMPLETED and status.generation == record.task_generation
    return completed or status.stable_generation == record.task_generation


def related_keys(view: View, record: WorkloadRecord) -> tuple[str, ...]:
    """Return the etcd keys of a workload's revisions, rollout and runs. These records are deleted together with the
    workload.
    """
    namespace, name = record.namespace, record.name
    revisions = (keys.revision(namespace, name, generation) for generation in record.history)
    rollout = (keys.rollout(namespace, name),) if (namespace, name) in view.entries_of(RolloutRecord) else ()
    runs = keys.runs(namespace, name)
    has_runs = (namespace, name) in view.entries_of(RunHistory) or runs in view.quarantined
    return (*revisions, *rollout, *([runs] if has_runs else []))


def _find_matching_generation(view: View, record: WorkloadRecord, spec: WorkloadSpec) -> int:
    """Find the newest workload revision whose task template matches `spec`. Return its generation, or 0 if there is no
    match.
    """
    return max(_find_matching_generations(view, record, spec), default=0)


def _find_matching_generations(view: View, record: WorkloadRecord, spec: WorkloadSpec) -> list[int]:
    revisions = ((generation, find_revision(view, record, generation)) for generation in record.history)
    return [
        number for number, revision in revisions if revision is not None and same_task_template(revision.spec, spec)
    ]


def _stable_generation(view: View, record: WorkloadRecord) -> int:
    stored = find_rollout(view, record)
    return stored.record.stable_generation if stored is not None else 0
