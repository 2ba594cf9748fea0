"""The long operations on a volume, and the requests that they exclude. A volume has one operation at a time."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

from cloudless.core.model import SwitchKind, VolumeRecord
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.restore_state import describe_restore_action, find_restore
from cloudless.core.volumes.standby_state import SWITCH_ACTIVITIES, find_switch
from cloudless.core.volumes.volume_lookup import find_move
from cloudless.errors import Conflict


class OperationKind(Enum):
    """A restore includes its undo and a data upgrade. A conversion moves the volume into its node's pool."""

    MOVE = "move"
    RESTORE = "restore"
    CONVERSION = "conversion"
    FAILOVER = "failover"
    REVERT = "revert"


class VolumeRequest(Enum):
    """The value completes the sentence "the volume cannot be …"."""

    ADOPT = "replaced by a copy"
    BACK_UP = "backed up"
    CONVERT = "moved into its node's pool"
    DELETE = "deleted"
    FAIL_OVER = "failed over"
    IMPORT = "imported"
    MOVE = "moved"
    PROTECT = "protected"
    RELEASE = "released"
    RESTORE = "restored"
    REVERT = "reverted"
    UNDELETE = "undeleted"
    UNDO = "returned to its previous data"
    UNPROTECT = "unprotected"


_ALLOWED_REQUESTS: dict[OperationKind, tuple[VolumeRequest, ...]] = {
    OperationKind.MOVE: (),
    OperationKind.RESTORE: (VolumeRequest.UNPROTECT,),
    OperationKind.CONVERSION: (VolumeRequest.BACK_UP, VolumeRequest.PROTECT, VolumeRequest.UNPROTECT),
    OperationKind.FAILOVER: (VolumeRequest.BACK_UP, VolumeRequest.PROTECT, VolumeRequest.FAIL_OVER),
    OperationKind.REVERT: (VolumeRequest.BACK_UP, VolumeRequest.PROTECT),
}
_SWITCH_OPERATIONS = {
    SwitchKind.CONVERT: OperationKind.CONVERSION,
    SwitchKind.FAILOVER: OperationKind.FAILOVER,
    SwitchKind.REVERT: OperationKind.REVERT,
}


class Operation(NamedTuple):
    """`activity` follows the volume's name in a sentence. `hint` says how to end or follow the operation."""

    kind: OperationKind
    activity: str
    hint: str


def find_active_operation(record: VolumeRecord) -> Operation | None:
    name = qualified(record.namespace, record.name)
    if find_restore(record) is not None:
        hint = f"wait for the restore, or run `cloudless backup restore {name} --cancel`"
        return Operation(OperationKind.RESTORE, f"is being {describe_restore_action(record)}", hint)
    if (move := find_move(record)) is not None:
        hint = f"wait for the move, or run `cloudless volume move {name} --cancel`"
        return Operation(OperationKind.MOVE, f"is being moved to node {move.node_id}", hint)
    if (switch := find_switch(record)) is not None:
        hint = f"run `cloudless volume get {name}` to see the progress"
        return Operation(_SWITCH_OPERATIONS[switch.kind], SWITCH_ACTIVITIES[switch.kind], hint)
    return None


def find_blocking_operation(record: VolumeRecord, request: VolumeRequest) -> Operation | None:
    operation = find_active_operation(record)
    if operation is None or request in _ALLOWED_REQUESTS[operation.kind]:
        return None
    return operation


def require_allowed(record: VolumeRecord, request: VolumeRequest) -> None:
    """Raise Conflict if an active operation excludes the request."""
    if (operation := find_blocking_operation(record, request)) is not None:
        message = f"volume {record.name} cannot be {request.value} while it {operation.activity}"
        raise Conflict(message, hint=operation.hint)
