"""Reason codes, which let programs identify a message without depending on its wording.

A status, error or validation problem has a `reason_code` field next to its message. A response with a list of messages
has a `reason_codes` map from message to code. The value is `CODE` or `CODE/SUBJECT`. `core.record_migration` adds the
codes to records that were stored without them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum


class ReasonCode(StrEnum):
    """The values are stored and sent to other releases, so they never change."""

    # The status of a task.
    EXITED = "exited"
    """The task has exited, and its exit status is all that is known about the cause."""
    OUT_OF_MEMORY = "out-of-memory"
    CONTAINER_PAUSED = "container-paused"
    STOPPED_EXTERNALLY = "stopped-externally"
    """The container was stopped with `docker stop` or `docker kill`."""
    DIGEST_MISSING = "digest-missing"
    """A pull by digest has failed, for example because the registry has deleted a pinned image."""
    SHARED_DATABASE = "shared-database"
    """The task is running, but another task writes to the same database files."""
    DATABASE_IN_USE = "database-in-use"
    """The task cannot start, because another server uses its database. The subject is `CLAIM/SLOT/WORKLOAD`."""
    WAITING_FOR_WRITER = "waiting-for-writer"
    """The task cannot start until another task, which is the subject, has stopped using a volume."""
    WAITING_FOR_MEMORY = "waiting-for-memory"
    """The task cannot start until an old task, which is the subject, has stopped and freed its memory."""
    CUT_OFF = "cut-off"
    """All processes of a stopping task were killed and cannot run again, but the task has not ended yet."""

    # The decisions of the leader, and warnings.
    STOPPED_BY_USER = "stopped-by-user"
    RUN_REPLACED = "run-replaced"
    """The overlap policy of a schedule has stopped a run."""
    STOPS_FIRST = "stops-first"
    """An update that prefers to start the new task first could not do so."""
    AWAITING_WORKLOAD = "awaiting-workload"
    """A start condition is not met. The subject is the name of the dependency."""
    MEMBER_REMOVAL_BLOCKED = "member-removal-blocked"
    OUTDATED_VALUES = "outdated-values"
    """Tasks use outdated versions of secrets or configs."""
    MOUNT_MOVED = "mount-moved"
    """The files of a volume, which is the subject, would appear at another path."""
    IMAGE_NOT_UPDATED = "image-not-updated"
    """The pull of a start or restart has failed."""

    # Errors.
    INVALID_KEY = "invalid-key"
    """A mapping has an unknown or malformed key, which is the subject."""
    LIMIT_EXCEEDED = "limit-exceeded"
    """A list or mapping has too many entries, or a workload is too large. No single entry is the cause."""
    REVISION_MISMATCH = "revision-mismatch"
    """An object has changed since the caller read it. The subject is its display name."""
    PORT_RESERVED = "port-reserved"
    """cloudless itself listens on the port. The subject is the port, as in `8080/tcp`."""
    NAMESPACE_FORBIDDEN = "namespace-forbidden"
    INCREMENT_FAILED = "increment-failed"
    """A snapshot transfer has failed, but may succeed as a full copy."""
    SOURCE_POOL_FULL = "source-pool-full"
    """A snapshot transfer has failed for lack of space on the sending node."""
    SOURCE_UNREACHABLE = "source-unreachable"
    """A snapshot transfer has failed, but may succeed if a coordinator relays it."""
    TARGET_DATA_MISSING = "target-data-missing"
    """A backup target responds but lacks its repositories, as with an unmounted disk."""
    BACKUP_LIMIT = "backup-limit"
    """A volume has outgrown its backup method, and the error suggests another one."""
    BACKUP_SKIPPED = "backup-skipped"
    """A default backup would have exceeded its limit for the freeze or for the disk.

    The subject is the node that lacks the space.
    """
    BACKUP_YIELDED = "backup-yielded"
    """A default backup has stopped because a release needs the volume. It stays due, and has not failed."""
    VOLUME_REPLACED = "volume-replaced"
    """A requested backup did not start, because its directory was no longer the volume's current data."""

    def with_subject(self, *parts: object) -> str:
        return "/".join(map(str, (self, *parts)))

    def find_subject(self, reason_code: str) -> str | None:
        """Return the subject, which may be empty, or None if the code is another one."""
        code, _, subject = reason_code.partition("/")
        return subject if code == self else None

    def matches(self, reason_code: str) -> bool:
        return self.find_subject(reason_code) is not None

    def select(self, messages: Iterable[str], reason_codes: Mapping[str, str]) -> dict[str, str]:
        """Return the messages of a response that have this reason, with their subjects."""
        subjects = {message: self.find_subject(reason_codes.get(message, "")) for message in messages}
        return {message: subject for message, subject in subjects.items() if subject is not None}


class HostReason(StrEnum):
    """Why visitors cannot reach the host of a route. The first two end without the user."""

    LOADING = "loading"
    ORDERING = "ordering"
    NO_PROXY = "no-proxy"
    NO_CERTIFICATE = "no-certificate"


@dataclass(frozen=True, slots=True)
class Reason:
    """A message and its code. A reason without a message is false."""

    message: str = ""
    code: str = ""

    def __bool__(self) -> bool:
        return bool(self.message)
