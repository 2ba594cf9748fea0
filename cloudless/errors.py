"""Typed errors that cloudless raises, grouped by cause.

The `OUTCOMES` table maps each class to a gRPC status, an HTTP status and a CLI exit code, and `code` is its metric
label. A failure is therefore reported consistently on every interface. Library errors are translated at the boundary
with `raise ... from`. Code must not match on the message text of these errors.

`retryable` means that the same request may succeed if it is sent again unchanged. A write must be retried with the same
request ID. `hint` explains to the user how to fix the problem.
`reason_code` identifies the cause if a caller needs more than the class (see `core.reason_codes`).
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import ClassVar, Self


class CloudlessError(Exception):
    """Base class of all typed errors."""

    code: ClassVar[str] = "internal"
    retryable: ClassVar[bool] = False
    reason_code: str = ""

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint

    def with_reason(self, reason_code: str) -> Self:
        """Set `reason_code`, and return this error."""
        self.reason_code = reason_code
        return self

    def __str__(self) -> str:
        return f"{self.message} ({self.hint})" if self.hint else self.message


# --- client errors ------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class FieldViolation:
    """A validation error for one field of a request.

    `field` is the path of the field, such as `spec.replicas`. `message` describes the error and the expected value.
    `workload` is the `namespace/name` of the workload that has the field, or "" if it is unknown or does not apply.
    `reason_code` identifies the cause of some problems. `line` is the line of a syntax error, or 0.
    """

    field: str
    message: str
    workload: str = ""
    reason_code: str = dataclasses.field(default="", compare=False)
    line: int = dataclasses.field(default=0, compare=False)

    def __str__(self) -> str:
        return f"{self.field}: {self.message}" if self.field else self.message


class UserError(CloudlessError):
    """The request is invalid, so retrying it unchanged will fail again.

    If manifests were rejected, `problems` lists all reasons, and the class of the error describes the first reason.
    """

    code = "user-error"
    problems: tuple[FieldViolation, ...] = ()

    def __init__(self, message: str, *, hint: str = "", problems: Iterable[FieldViolation] = ()) -> None:
        super().__init__(message, hint=hint)
        self.problems = tuple(problems)


class InvalidSpec(UserError):
    """A specification or argument failed validation.

    `problems` lists all validation errors, not only the first.
    """

    code = "invalid-spec"
    problems: tuple[FieldViolation, ...] = ()  # an error that is received without details bypasses the constructor

    def __init__(self, problems: tuple[FieldViolation, ...] | list[FieldViolation], *, hint: str = "") -> None:
        super().__init__("; ".join(map(str, problems)) or "invalid", hint=hint, problems=problems)


class NotFound(UserError):
    code = "not-found"


class AlreadyExists(UserError):
    code = "already-exists"


class Conflict(UserError):
    """The request conflicts with the current state of an object.

    Either the object changed after the caller read it (`--if-revision`), or an ID is already used for something else.
    """

    code = "conflict"


class NodeIdInUse(Conflict):
    """Another running agent uses the same node ID or a copy of the same identity."""

    code = "node-taken"


class Denied(UserError):
    code = "denied"


class Unauthenticated(UserError):
    """The caller presented no identity, or an identity that is unknown to this cluster."""

    code = "unauthenticated"


class MethodNotAllowed(UserError):
    """The path exists but does not support this HTTP method."""

    code = "wrong-verb"


class TooLarge(UserError):
    """The request exceeds a limit on its size, object count or nesting depth."""

    code = "too-large"


class HistoryUnavailable(UserError):
    """A watch tried to resume from a revision that is no longer retained.

    The client must list the objects again and start a new watch from that revision.
    """

    code = "history-gone"


# --- cluster errors -----------------------------------------------------------------------------


class Unavailable(CloudlessError):
    """The cluster is temporarily unavailable.

    The request either had no effect or is safe to retry, unless the error is also a `CommitUncertain`.
    """

    code = "unavailable"
    retryable = True


class NotLeader(Unavailable):
    code = "not-leader"


class NoQuorum(Unavailable):
    code = "no-quorum"


class StoreTimeout(Unavailable):
    code = "store-timeout"


class WaitTimeout(StoreTimeout):
    """The client stopped waiting for a condition, such as a finished rollout. The operation itself continues.

    If the client stopped before its timeout because only a user can end the wait, `reason_code` is from `core.waits`.
    """

    code = "wait-timeout"

    @property
    def needs_user(self) -> bool:
        return bool(self.reason_code)


class AgentUnreachable(Unavailable):
    code = "agent-unreachable"


class OperationLost(Unavailable):
    """A detached operation cannot be adopted, because its process has restarted or it was abandoned."""

    code = "operation-lost"


class RateLimited(Unavailable):
    """A per-client or global rate limit was exceeded, so the caller must wait before retrying."""

    code = "rate-limited"


class Stale(Unavailable):
    """The coordinator's state is older than the maximum staleness that the caller allows."""

    code = "stale"


class NoSpace(CloudlessError):
    """The store has reached its quota.

    Reads still work, but writes are rejected until space is reclaimed.
    """

    code = "no-space"


class CorruptStore(CloudlessError):
    """The etcd members have inconsistent data.

    The store rejects writes until the corrupt member is replaced.
    """

    code = "corrupt-store"


class Fenced(CloudlessError):
    """A write was rejected because another leader has started a newer term.

    The coordinator that attempted the write must step down.
    """

    code = "fenced"


class CommitUncertain(CloudlessError):
    """A write received no response, so it may or may not have been committed.

    It is safe to retry the write with the same request ID.
    """

    code = "commit-uncertain"
    retryable = True


class Compacted(CloudlessError):
    """The requested store revision has been compacted.

    The caller must reload the full state. `compact_revision` is the oldest revision that can still be read.
    """

    code = "compacted"

    def __init__(self, compact_revision: int) -> None:
        self.compact_revision = compact_revision
        super().__init__(f"the history before revision {compact_revision} has been compacted")


class LeaseLost(CloudlessError):
    code = "lease-lost"


# --- executors ----------------------------------------------------------------------------------


class ExecutorError(CloudlessError):
    code = "executor"


class TemporaryError(ExecutorError):
    """The task failed to start, but a retry may succeed."""

    code = "executor-temporary"
    retryable = True


class ExecutorUnavailable(TemporaryError):
    """The executor is temporarily unavailable.

    This is not a failure of the task, so waiting for the executor does not count as a restart.
    """

    code = "executor-away"


class PermanentError(ExecutorError):
    """The task cannot start on this node, and a retry will not help."""

    code = "executor-permanent"


class ImageMissing(PermanentError):
    code = "image-missing"


class PortTaken(ExecutorError):
    code = "port-taken"


# --- startup errors -----------------------------------------------------------------------------


class StartupError(CloudlessError):
    """The process cannot start with its current configuration.

    The process exits with a message that explains how to fix the problem.
    """

    code = "startup"


class BadSettings(StartupError):
    """The configuration is invalid.

    `problems` lists all validation errors.
    """

    code = "bad-settings"

    def __init__(self, problems: tuple[FieldViolation, ...] | list[FieldViolation], *, hint: str = "") -> None:
        self.problems = tuple(problems)
        super().__init__("; ".join(str(p) for p in self.problems), hint=hint)


class HostNotReady(StartupError):
    """A host resource, such as an IP address or a writable disk, is not available yet."""

    code = "host-not-ready"
    retryable = True


class DataDirLocked(StartupError):
    code = "data-dir-locked"
    retryable = True


class PortInUse(StartupError):
    code = "port-in-use"
    retryable = True


class EtcdRefused(StartupError):
    code = "etcd-refused"
    retryable = True


class MemberFailed(StartupError):
    code = "member-failed"
    retryable = True


class MemberRemoved(StartupError):
    code = "member-removed"


class DataLost(StartupError):
    code = "data-lost"


class DataDamaged(DataLost):
    """The etcd member's data was found to be corrupt at runtime.

    The next start moves the data aside and replaces the member.
    """

    code = "data-damaged"
    retryable = True


class BootstrapRefused(StartupError):
    """The coordinator cannot safely bootstrap or join a cluster.

    Doing so would create a second cluster, or would contradict what the other coordinators report.
    """

    code = "formation-refused"


class VersionRefused(StartupError):
    """This version of cloudless is incompatible with the cluster's feature level.

    See `core.versions`.
    """

    code = "version-refused"


# --- backups and recovery -----------------------------------------------------------------------


class BackupError(CloudlessError):
    """A backup cannot be created or used as requested.

    Nothing was changed.
    """

    code = "backup"


class CorruptBackup(BackupError):
    """The file is not a backup, is truncated, or has been modified.

    No part of the file is used.
    """

    code = "corrupt-backup"


class WrongKey(BackupError):
    """The backup is encrypted, and the key is missing or incorrect."""

    code = "wrong-key"


class BackupVerificationFailed(BackupError):
    """The state restored from a backup does not match the backup's manifest."""

    code = "unproven-backup"


class TargetFailed(BackupError):
    """The backup directory or bucket cannot be used."""

    code = "target-failed"


class TargetUnreachable(TargetFailed):
    """The backup target does not respond, or its directory is not mounted."""

    code = "target-unreachable"


class TargetFull(TargetFailed):
    """The backup target has no free space or has reached its quota."""

    code = "target-full"


class RepositoryMissing(TargetFailed):
    """The backup target is reachable, but does not contain the restic repository."""

    code = "repository-missing"


class RepositoryLocked(BackupError):
    """Another restic process has locked the repository, or has left a lock that has not expired yet."""

    code = "repository-locked"


class ToolMissing(BackupError):
    """A required program, such as an etcd tool or restic, is not installed."""

    code = "tool-missing"


class InsufficientDiskSpace(BackupError):
    """There is not enough free disk space for the operation."""

    code = "no-room"


class FreezeTimeout(BackupError):
    """A volume cannot be copied within the time for which its tasks may be frozen."""

    code = "freeze-timeout"


class DataDirInUse(BackupError):
    """The data directory contains data that must not be overwritten, or its coordinator is still running."""

    code = "data-dir-in-use"


class RecoveryRefused(BackupError):
    """Rebuilding the cluster from this coordinator could lose writes or cause a split brain."""

    code = "recovery-refused"


class WrongAuthority(StartupError):
    """The join token was issued by a different cluster than the one that responded.

    No secret was sent.
    """

    code = "wrong-authority"


class BadCredentials(StartupError):
    """The identity stored on disk cannot be used.

    It is unreadable, incomplete or expired, or it belongs to a different key or cluster.
    """

    code = "bad-credentials"


class RolloutFailed(CloudlessError):
    """The rollout failed, was rolled back, or was superseded by another change."""

    code = "rollout-failed"


class InvariantBroken(CloudlessError):
    """An internal invariant was violated, which indicates a bug in cloudless.

    Catch this error only to report it.
    """

    code = "invariant-broken"


@dataclass(frozen=True, slots=True)
class Outcome:
    """The gRPC status, HTTP status and exit code of an error class.

    `grpc_status` is the name of a gRPC status code.
    """

    grpc_status: str
    http_status: int
    exit_code: int


# error class            gRPC status            HTTP  exit
OUTCOMES: dict[type[CloudlessError], Outcome] = {
    CloudlessError: Outcome("INTERNAL", 500, 70),
    UserError: Outcome("INVALID_ARGUMENT", 400, 2),
    InvalidSpec: Outcome("INVALID_ARGUMENT", 400, 2),
    TooLarge: Outcome("RESOURCE_EXHAUSTED", 413, 2),
    NotFound: Outcome("NOT_FOUND", 404, 4),
    MethodNotAllowed: Outcome("UNIMPLEMENTED", 405, 2),
    AlreadyExists: Outcome("ALREADY_EXISTS", 409, 5),
    Conflict: Outcome("ABORTED", 409, 5),
    HistoryUnavailable: Outcome("OUT_OF_RANGE", 410, 5),
    Denied: Outcome("PERMISSION_DENIED", 403, 6),
    Unauthenticated: Outcome("UNAUTHENTICATED", 401, 6),
    Unavailable: Outcome("UNAVAILABLE", 503, 3),
    RateLimited: Outcome("RESOURCE_EXHAUSTED", 429, 3),
    NoSpace: Outcome("RESOURCE_EXHAUSTED", 507, 3),
    CorruptStore: Outcome("DATA_LOSS", 507, 3),
    Fenced: Outcome("FAILED_PRECONDITION", 409, 3),
    CommitUncertain: Outcome("DEADLINE_EXCEEDED", 504, 3),
    Compacted: Outcome("OUT_OF_RANGE", 410, 3),
    LeaseLost: Outcome("UNAVAILABLE", 503, 3),
    ExecutorError: Outcome("FAILED_PRECONDITION", 409, 7),
    StartupError: Outcome("FAILED_PRECONDITION", 500, 8),
    BackupError: Outcome("FAILED_PRECONDITION", 500, 9),
    RolloutFailed: Outcome("FAILED_PRECONDITION", 409, 10),
    InvariantBroken: Outcome("INTERNAL", 500, 70),
}


def outcome_of(error: type[CloudlessError]) -> Outcome:
    """Return the gRPC status, HTTP status and exit code for an error class. A class that is not in `OUTCOMES` uses the
    entry of its closest base class.
    """
    return next(OUTCOMES[base] for base in error.__mro__ if base in OUTCOMES)


def exit_code_of(error: CloudlessError, *, supervised: bool) -> int:
    """Return the exit code for a process that fails with `error`.

    Set `supervised` if a supervisor restarts the process unless the exit code indicates a permanent failure.
    """
    kind = Unavailable if supervised and error.retryable else type(error)
    return outcome_of(kind).exit_code


def all_errors() -> Iterator[type[CloudlessError]]:
    """Yield each typed error class once, with base classes before their subclasses."""
    queue: list[type[CloudlessError]] = [CloudlessError]
    while queue:
        error = queue.pop(0)
        yield error
        queue.extend(error.__subclasses__())


def error_with_code(code: str) -> type[CloudlessError]:
    """Return the error class for `code`, or `CloudlessError` if the code is unknown."""
    return next((error for error in all_errors() if error.code == code), CloudlessError)
