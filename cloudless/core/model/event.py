"""Human-readable cluster events. Except for `NOTIFIED_EVENTS`, an event is deleted when its lease expires."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.model.unknown_fields import Record

NOTIFIED_EVENTS = frozenset(
    {
        "BackupTargetAbandoned",
        "DamagedStatesDeleted",
        "RecoveryKeyReplaced",
        "RecoveryKeyRetired",
        "VolumeAdopted",
        "VolumeBackupMethodChanged",
        "VolumeBackupShrank",
        "VolumeBackupsDeleted",
        "VolumeBackupsLost",
        "VolumeDeleted",
        "VolumeFailedOver",
        "VolumePurged",
        "VolumeReleased",
        "VolumeReplaced",
        "VolumeRestored",
        "VolumeRestoreUndone",
        "VolumeReverted",
        "VolumeStandbyKept",
    }
)
"""The kinds of events that every notification destination must receive: they displace data or affect its recovery.

Such an event is committed together with its change, and without a lease. The garbage collector deletes it.
"""


class Severity(Enum):
    INFO = "INFO"
    WARNING = "WARNING"
    ERROR = "ERROR"


@dataclass(frozen=True, slots=True, kw_only=True)
class EventRecord(Record):
    """An event that occurred in the cluster.

    `kind` is a stable CamelCase name. `subject` identifies the affected object, such as `node/x`, `workload/ns/name` or
    `task/id`. `actor` is the identity that made the request, such as `person/ann`. It is empty for automatic actions
    and in clusters without TLS.
    """

    id: str
    at_ms: int
    kind: str
    subject: str
    message: str
    severity: Severity = Severity.INFO
    source: str = ""
    term: int = 0
    actor: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditEntry(Record):
    """An event in the audit trail. The namespace is stored, because the entry outlives the task that it may name."""

    event: EventRecord
    namespace: str = ""
