"""Decide which work the next leader can adopt, and limit how often other work restarts.

Every record of a job has an attempt with the job's ID. Only the first record has the job's steps.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core import feature_gates
from cloudless.core.backups.volumes.catalog import find_storage_node
from cloudless.core.backups.volumes.transitions import (
    Operation,
    clear_progress,
    finish_attempt,
    get_status,
    update_status,
)
from cloudless.core.model import BackupOperation, BackupRepository
from cloudless.core.reason_codes import Reason
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.node_features import field_feature_of
from cloudless.core.versions import has_reached

INTERRUPTIONS_MAX = 3


def stores_attempts(view: View) -> bool:
    return view.cluster is not None and has_reached(view.cluster.feature_level, feature_gates.BACKUP_ATTEMPTS)


def can_detach(view: View, node_id: str, repositories: Iterable[BackupRepository]) -> bool:
    """Return whether a node, and the nodes that store the repositories, can continue across a leader change."""
    storage_ids = [storage.node_id for storage in map(find_storage_node, repositories) if storage is not None]
    nodes = map(view.nodes.get, (node_id, *storage_ids))
    feature = field_feature_of(feature_gates.BACKUP_ATTEMPTS)
    return stores_attempts(view) and all(node and node.info and feature in node.info.capabilities for node in nodes)


def drop_attempt(repository: BackupRepository, operation: Operation) -> BackupRepository:
    """End an attempt without a result, so that the operation stays due."""
    return update_status(clear_progress(repository, operation), operation, attempt=None)


def record_result(
    repository: BackupRepository, view: View, operation: Operation, before: BackupOperation, error: Reason, now_ms: int
) -> BackupRepository:
    """`error` is empty if the attempt has succeeded."""
    finished = finish_attempt(repository, operation, before, error.message, now_ms)
    if stores_attempts(view):
        since_ms = (before.failing_since_ms or before.finished_at_ms) if before.failures else now_ms
        finished = update_status(finished, operation, reason_code=error.code, failing_since_ms=since_ms if error else 0)
    return update_status(finished, operation, attempt=None, restarts=0)


def discard_backup_result(repository: BackupRepository) -> BackupRepository:
    """Without a last result, a scheduled backup is due immediately."""
    return update_status(
        repository, Operation.BACKUP, finished_at_ms=0, failures=0, failing_since_ms=0, error="", reason_code=""
    )


def record_interruption(
    repository: BackupRepository, view: View, operation: Operation, now_ms: int
) -> BackupRepository:
    """Repeated interruptions count as a failure. It is reported, and its backoff lets the other operations run."""
    status, dropped = get_status(repository, operation), drop_attempt(repository, operation)
    if not stores_attempts(view) or dropped == repository:
        return dropped
    if status.restarts + 1 < INTERRUPTIONS_MAX:
        return update_status(dropped, operation, restarts=status.restarts + 1)
    error = (
        f"the {operation.value} was interrupted {INTERRUPTIONS_MAX} times in a row by a leader change or a restart "
        "(run `cloudless cluster doctor` to look for overloaded hosts and outdated agents)"
    )
    return record_result(dropped, view, operation, status, Reason(error), now_ms)
