"""Derive the problems of volume backups. This module is imported only if the cluster uses volume backups."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from cloudless.core.backups.volumes import catalog, default_backups, placement, schedule
from cloudless.core.backups.volumes.checks import is_check_due
from cloudless.core.backups.volumes.live_copies import is_unconfirmed
from cloudless.core.backups.volumes.retention import has_unresolved_damage
from cloudless.core.model import BackupOperation, BackupPolicy, BackupRepository
from cloudless.core.monitoring.cluster_problem import ERROR, WARNING, ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.backup_location_problems import find_location_problems
from cloudless.core.monitoring.problems.backup_method_problems import find_method_problems
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.wal_problems import find_wal_problems
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.durations import format_age
from cloudless.core.text.qualified_names import qualified

START_GRACE_MS = 3_600_000
"""How long after its due time an operation that has not started is overdue."""
COMPLETION_GRACE_MS = 12 * 3_600_000
NOTICE_MS = 86_400_000
"""How long repaired damage, and a failure that is not retried, remain in the problem list."""
UNREQUESTED_NOTICE_MS = 7 * NOTICE_MS
SKIP_GRACE_MS = 3 * 3_600_000
"""A skipped backup is no problem while the last one is this recent, because a retry often succeeds."""
_ADD_TARGET = build_action("backup target add")
_SHOW_KEY = build_action("backup key")


def find_volume_backup_problems(view: View, now_ms: int, may_see: Callable[[str], bool]) -> list[ClusterProblem]:
    """Return at most one problem of each kind for a volume name."""
    if catalog.is_paused(view):
        return []
    assignments = [entry for entry in placement.list_assignments(view, now_ms) if may_see(entry.volume.namespace)]
    active = placement.map_active_policies(assignments)
    problems = [*_find_unsaved_key(view)]
    problems += [_report_no_destination(view, a) for a in assignments if _lacks_destination(a)]
    problems += find_location_problems(view, assignments)
    problems += [problem for entry in assignments for problem in _find_blocking_deletion(view, entry)]
    problems += find_method_problems(view, assignments)
    for repository in sorted(catalog.list_repositories(view), key=lambda other: other.created_at_ms):
        if not may_see(repository.namespace):
            continue
        problems += find_wal_problems(view, repository, now_ms)
        if catalog.is_lost(view, repository):
            problems += _find_unreplaced_loss(view, repository)
        else:
            policy = active.get(catalog.repository_key(repository))
            problems += _RepositoryAnalysis(view, repository, policy, now_ms).find_problems()
    return list({problem.id: problem for problem in problems}.values())


def _find_unsaved_key(view: View) -> Iterator[ClusterProblem]:
    key = catalog.find_recovery_key(view)
    if key is not None and not key.confirmed and any(_needs_key(view, r) for r in catalog.list_repositories(view)):
        yield build_problem(
            "recovery-key-unsaved",
            "",
            "no admin has received the recovery key, so the backups cannot be read if the cluster is lost",
            f"Run {_SHOW_KEY}. An admin must store the key outside the cluster.",
            actions=[_SHOW_KEY],
        )


def _needs_key(view: View, repository: BackupRepository) -> bool:
    """Backups on a node are meant to outlive a host only if a user has enabled them and another node stores them.

    The restore of a cluster snapshot does not need the key, because the state contains it.
    """
    if (storage := catalog.find_storage_node(repository)) is None:
        return True
    policy = catalog.resolve_policy(view, repository.namespace, repository.volume)
    volume = catalog.find_source_volume(view, repository)
    return policy.enabled and not policy.is_default and volume is not None and volume.node_id != storage.node_id


def _lacks_destination(assignment: placement.Assignment) -> bool:
    """Default backups have no destination only if the volume's own disk is lost, which another problem reports."""
    return assignment.policy.enabled and not assignment.policy.is_default and assignment.repository is None


def _report_no_destination(view: View, assignment: placement.Assignment) -> ClusterProblem:
    volume, target = assignment.volume, assignment.policy.target
    subject = f"{volume.namespace}/{volume.name}"
    reason = f"its target {target} does not exist" if target else placement.NO_DESTINATION
    offline = [] if target else [node_id for node_id, node in sorted(view.nodes.items()) if not node.reachable]
    return build_problem(
        "volume-backup-failed",
        subject,
        f"volume {qualified(volume.namespace, volume.name)} is not backed up: {reason}",
        f"To add a target, run {_ADD_TARGET}.",
        actions=[_ADD_TARGET],
        causes=[f"node-offline/{node_id}" for node_id in offline],
        volumes=[subject],
    )


def _find_blocking_deletion(view: View, assignment: placement.Assignment) -> Iterator[ClusterProblem]:
    """A volume gets no new backups until the deletion of its repository has finished."""
    repository = assignment.repository
    if repository is None or not repository.deleting or not assignment.policy.enabled:
        return
    can_prune = catalog.can_prune(view, repository.target)
    if reason := repository.pruning.error if can_prune else "the target has no pruning credentials":
        subject, name = (
            f"{repository.namespace}/{repository.volume}",
            qualified(repository.namespace, repository.volume),
        )
        yield build_problem(
            "volume-backup-failed",
            subject,
            f"volume {name} is not backed up, because the deletion of its backups cannot finish: {reason}",
            f"Fix the reported error in target {repository.target}. The leader retries automatically.",
            causes=[f"node-offline/{node_id}" for node_id in placement.list_offline_nodes(view, repository)],
            volumes=[subject],
        )


def _find_unreplaced_loss(view: View, lost: BackupRepository) -> Iterator[ClusterProblem]:
    """Report the backups on a node that has lost its disk, until the same data has another backup."""
    storage = catalog.find_storage_node(lost)
    if storage is None or storage.node_id not in view.nodes or lost.deleting or not lost.snapshots:
        return
    related = catalog.list_repositories(view, lost.namespace, lost.volume)
    if any(other.volume_id == lost.volume_id and catalog.list_restorable(view, other) for other in related):
        return
    subject, name = f"{lost.namespace}/{lost.volume}", qualified(lost.namespace, lost.volume)
    actions = (
        [build_action("backup run", lost.namespace, lost.volume)] if catalog.find_source_volume(view, lost) else []
    )
    renewal = f"Create a new backup with {actions[0]}. " if actions else ""
    yield build_problem(
        "volume-backup-damaged",
        subject,
        f"the backups of volume {name} are lost, because node {storage.node_id} no longer has their disk",
        f"{renewal}If the disk is gone permanently, run `cloudless backup delete {name} --id {lost.id}`.",
        actions=actions,
        volumes=[subject],
    )


@dataclass(frozen=True, slots=True)
class _RepositoryAnalysis:
    """`policy` is None unless the repository receives scheduled backups."""

    view: View
    repository: BackupRepository
    policy: BackupPolicy | None
    now_ms: int

    @property
    def _name(self) -> str:
        return qualified(self.repository.namespace, self.repository.volume)

    @property
    def _ref(self) -> tuple[str, str]:
        return self.repository.namespace, self.repository.volume

    def find_problems(self) -> Iterator[ClusterProblem]:
        if not self.repository.deleting:
            yield from self._check_backup()
            yield from self._check_damage()
            yield from self._check_origins()
            if not has_unresolved_damage(self.repository):
                yield from self._check_verification()
        yield from self._check_pruning()

    def _check_backup(self) -> Iterator[ClusterProblem]:
        status, volume = self.repository.backup, catalog.find_source_volume(self.view, self.repository)
        if volume is None:
            return
        run = build_action("backup run", *self._ref)
        if self.policy is not None and self.policy.is_default and default_backups.was_skipped(self.repository):
            yield from self._check_skipped()
        elif self._has_failed(status):
            message = f"the backup of volume {self._name} to {self.repository.target} failed: {status.error}"
            fix = f"{self._describe_last_backup()} {self._advise_backup_retry(run)}"
            yield self._build("failed", message, fix, _get_failure_start_ms(status), volume.node_id, actions=[run])
        elif self.policy is not None:
            due_ms = schedule.compute_next_backup_ms(self.view, self.repository, self.policy, self.now_ms)
            if due_ms is not None and not status.finished_at_ms:  # A discarded result makes a backup due again.
                due_ms = max(due_ms, self._find_last_usable_ms(self.repository))
            if due_ms is not None and self._is_overdue(status, due_ms):
                message = f"the backup of volume {self._name} is overdue"
                fix = f"{self._describe_last_backup()} Run {run} to see the cause."
                yield self._build("overdue", message, fix, self._get_due_ms(due_ms), volume.node_id, actions=[run])

    def _check_skipped(self) -> Iterator[ClusterProblem]:
        status = self.repository.backup
        if self.now_ms - self._find_last_usable_ms(self.repository) < SKIP_GRACE_MS:
            return
        enable = f"`cloudless backup enable {self._name}`"
        if default_backups.lacks_space(self.repository):
            advice = (
                f"Run {enable} to lift the limit of default backups and choose a suitable method, or enlarge the disk. "
                "Deleting other files helps only if the disk is almost full (see `cloudless node top --disk`)."
            )
        else:
            advice = f"Run {enable} to allow a longer freeze or a dump."
        message = f"the default backup of volume {self._name} was skipped: {status.error}"
        yield self._build("skipped", message, f"{self._describe_last_backup()} {advice}", _get_failure_start_ms(status))

    def _describe_last_backup(self) -> str:
        """A restore gives a volume a new repository, but the backups in its earlier repositories remain usable."""
        if last_ms := self._find_last_usable_ms(self.repository):
            return f"The last usable backup is {format_age(last_ms, self.now_ms)} old."
        other = max(catalog.list_repositories(self.view, *self._ref), key=self._find_last_usable_ms)
        if not (last_ms := self._find_last_usable_ms(other)):
            return "The volume has no usable backup."
        is_earlier = other.volume_id != self.repository.volume_id
        origin = " It was made before the volume was restored or replaced." if is_earlier else ""
        return f"The last usable backup is {format_age(last_ms, self.now_ms)} old, and is in {other.target}.{origin}"

    def _find_last_usable_ms(self, repository: BackupRepository) -> int:
        restorable = catalog.list_restorable(self.view, repository)
        usable = (snapshot for snapshot in restorable if not snapshot.check_failed and not is_unconfirmed(snapshot))
        return max((snapshot.current_at_ms for snapshot in usable), default=0)

    def _check_verification(self) -> Iterator[ClusterProblem]:
        status, verify = self.repository.verification, build_action("backup verify", *self._ref)
        if self._has_failed(status):
            message = f"the backup of volume {self._name} could not be verified: {status.error}"
            fix, since_ms = self._advise_retry(status, verify), _get_failure_start_ms(status)
            yield self._build("unverified", message, fix, since_ms, status.node_id, actions=[verify])
        elif self.policy is not None:
            due_ms = schedule.compute_next_verification_ms(self.view, self.repository, self.policy, self.now_ms)
            if due_ms is not None and self._is_overdue(status, due_ms):
                message = f"the verification of the backup of volume {self._name} is overdue"
                fix = f"Run {verify} to see the cause."
                yield self._build(
                    "unverified",
                    message,
                    fix,
                    self._get_due_ms(due_ms),
                    self.repository.backup.node_id,
                    actions=[verify],
                )

    def _check_damage(self) -> Iterator[ClusterProblem]:
        repository, is_unresolved = self.repository, has_unresolved_damage(self.repository)
        is_kept = any(snapshot.damage and not snapshot.deleting for snapshot in repository.snapshots)
        is_recent = repository.damage and self.now_ms < repository.damaged_at_ms + NOTICE_MS
        if not (is_unresolved or is_kept or is_recent):
            return
        actions = [build_action("backup list", *self._ref)]
        if is_kept and catalog.can_prune(self.view, repository.target):
            advice = f"The repository frees no space until you run `cloudless backup delete {self._name} --damaged`."
        elif not is_unresolved and not is_kept:
            advice = "A backup has been verified since then. This warning clears a day after the damage was found."
        elif not catalog.can_prune(self.view, repository.target):
            advice = f"Add pruning credentials with {_ADD_TARGET}, so that the leader can repair it."
            actions.append(_ADD_TARGET)
        elif self.policy is not None:
            advice = "The leader repairs the repository, and then creates and verifies a new backup."
        else:
            advice = f"To discard them, run `cloudless backup delete {self._name} --id {repository.id}`."
        subject = f"{repository.namespace}/{repository.volume}"
        yield build_problem(
            "volume-backup-damaged",
            subject,
            f"backups of volume {self._name} in {repository.target} were damaged: {repository.damage}",
            f"Check the target's storage. Run {actions[0]} to see the affected backups. {advice}",
            actions=actions,
            since_ms=repository.damaged_at_ms,
            severity=ERROR if is_unresolved else WARNING,
            volumes=[subject],
        )

    def _check_origins(self) -> Iterator[ClusterProblem]:
        for snapshot in catalog.list_restorable(self.view, self.repository):
            if snapshot.unrequested_at_ms and self.now_ms < snapshot.unrequested_at_ms + UNREQUESTED_NOTICE_MS:
                message = (
                    f"volume {self._name} has the backup {snapshot.id[:8]} in {self.repository.target}, which this "
                    "cluster did not request; it is restored only if you select its ID"
                )
                fix = (
                    "If you did not create it, a server or the recovery key may be compromised; see SECURITY.md. To "
                    f"remove it, run `cloudless backup delete {self._name} --id {snapshot.id[:8]}`."
                )
                yield self._build("unrequested", message, fix, snapshot.unrequested_at_ms)

    def _check_pruning(self) -> Iterator[ClusterProblem]:
        target, error = self.repository.target, self.repository.pruning.error
        is_retried = catalog.can_prune(self.view, target) or is_check_due(self.view, self.repository, self.now_ms)
        if self.repository.pruning.failures > 1 and is_retried:
            message = f"old backups of volume {self._name} in {target} cannot be checked or removed: {error}"
            fix = "Fix the reported error. The leader retries automatically."
            yield self._build("pruning-failed", message, fix, _get_failure_start_ms(self.repository.pruning))

    def _advise_backup_retry(self, command: ProblemAction) -> str:
        repository = self.repository
        # The advice for a limit is part of the error, and a second command would compete with it.
        codes = (ReasonCode.BACKUP_LIMIT, ReasonCode.TARGET_DATA_MISSING)
        has_command = any(code.matches(repository.backup.reason_code) for code in codes)
        advice = "Follow the advice in the error." if has_command else f"Fix the reported error, and run {command}."
        if self.policy is None:
            return advice
        retry_ms = schedule.compute_next_backup_ms(self.view, repository, self.policy, self.now_ms)
        if retry_ms is None:
            return f"{advice} Until then, scheduled backups are suspended, because each one would pause the services."
        return advice + self._describe_retry(retry_ms)

    def _describe_retry(self, retry_ms: int) -> str:
        is_pending = self.policy is not None and retry_ms > self.now_ms
        return f" Otherwise, the leader retries by {format_backup_time(retry_ms)}." if is_pending else ""

    def _advise_retry(self, status: BackupOperation, command: ProblemAction) -> str:
        retry_ms = schedule.compute_retry_ms(self.view, self.repository, status)
        return f"Fix the reported error, and run {command}.{self._describe_retry(retry_ms)}"

    def _has_failed(self, status: BackupOperation) -> bool:
        if self.policy is not None or not status.error:
            return bool(status.error)
        # Without a schedule, only a requested backup can have failed, unless a user has changed the policy since.
        policy = catalog.resolve_policy(self.view, self.repository.namespace, self.repository.volume)
        return not policy.enabled and max(policy.updated_at_ms, self.now_ms - NOTICE_MS) < status.finished_at_ms

    def _is_overdue(self, status: BackupOperation, due_ms: int) -> bool:
        return self.now_ms > self._get_due_ms(due_ms) + (COMPLETION_GRACE_MS if status.phase else START_GRACE_MS)

    def _get_due_ms(self, scheduled_ms: int) -> int:
        """An operation cannot have been due before its policy was set."""
        return max(scheduled_ms, self.policy.updated_at_ms if self.policy is not None else 0)

    def _build(
        self, kind: str, message: str, fix: str, since_ms: int, *node_ids: str, actions: Sequence[ProblemAction] = ()
    ) -> ClusterProblem:
        subject = f"{self.repository.namespace}/{self.repository.volume}"
        offline = placement.list_offline_nodes(self.view, self.repository, *node_ids)
        causes = [f"node-offline/{node_id}" for node_id in offline]
        is_default = self.policy is not None and self.policy.is_default
        return build_problem(
            f"volume-backup-{kind}",
            subject,
            message,
            fix,
            severity=WARNING if is_default and catalog.find_storage_node(self.repository) else "",
            since_ms=since_ms,
            causes=causes,
            actions=actions,
            volumes=[subject],
        )


def _get_failure_start_ms(status: BackupOperation) -> int:
    return status.finished_at_ms if status.failures == 1 else status.failing_since_ms
