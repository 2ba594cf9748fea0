"""The phases between a hand-back and the project's return to the cluster, and what each command does in them.

::

    FILLING ──► HANDED_BACK ──► REPLACING ──► IMPORTED ──► the record is deleted
                     ▲──────────────┴─────────────┘
                       a failed takeover is undone
"""

from __future__ import annotations

from enum import Enum, auto

from cloudless.core.compose.hand_back.record import HAND_BACK_CONFIG, HandBackRecord, decode_hand_back
from cloudless.core.keys import Kind
from cloudless.core.secrets import find_secret
from cloudless.core.state import View
from cloudless.errors import Conflict

_CHOICE_HINT = (
    "to use the data of Docker Compose and keep the cluster's data as a copy, run `cloudless compose up --take-over` "
    "where Docker Compose runs; to use the cluster's older data, run `cloudless compose up --no-take-over`"
)
_INTERRUPTED_HINT = (
    "to continue with the cluster's data, run `cloudless compose up --no-take-over`; to copy the data of Docker "
    "Compose again and keep the cluster's data as a copy, run `cloudless compose down` and then `cloudless compose up "
    "--take-over`"
)


class Phase(Enum):
    FILLING = auto()
    """The hand-back has not yet put all data in place, so only the cluster's data is complete."""
    HANDED_BACK = auto()
    """Docker Compose has the data, and the cluster's may be outdated."""
    REPLACING = auto()
    """A takeover has started to replace the cluster's data, and has not imported all of it."""
    IMPORTED = auto()
    """A takeover has imported all data, and may have started services that write to it."""


class Command(Enum):
    UP = auto()
    TAKE_OVER = auto()
    NO_TAKE_OVER = auto()
    HAND_BACK = auto()


class Action(Enum):
    ASK = auto()
    """Let the user choose between TAKE_OVER and NO_TAKE_OVER."""
    REFUSE = auto()
    IMPORT = auto()
    """Replace the cluster's data with the local data, and keep it as a copy."""
    KEEP = auto()
    """Continue with the cluster's volumes as they are."""
    REACTIVATE = auto()
    """Continue with the data that the cluster had before the unfinished takeover."""
    FILL = auto()
    """Copy the volumes that are still missing to the local Docker."""


_ACTIONS = {
    # The columns are UP, TAKE_OVER, NO_TAKE_OVER and HAND_BACK.
    Phase.FILLING: (Action.ASK, Action.REFUSE, Action.KEEP, Action.FILL),
    Phase.HANDED_BACK: (Action.ASK, Action.IMPORT, Action.KEEP, Action.FILL),
    Phase.REPLACING: (Action.ASK, Action.IMPORT, Action.REACTIVATE, Action.REFUSE),
    Phase.IMPORTED: (Action.ASK, Action.IMPORT, Action.KEEP, Action.REFUSE),
}


def find_phase(record: HandBackRecord, *, has_services: bool = False) -> Phase:
    """A complete hand-back has removed all services, so any that exist are from an unfinished takeover."""
    if record.is_imported:
        return Phase.IMPORTED
    if not record.is_complete:
        return Phase.FILLING
    return Phase.REPLACING if record.displaced or has_services else Phase.HANDED_BACK


def get_action(phase: Phase, command: Command) -> Action:
    return dict(zip(Command, _ACTIONS[phase], strict=True))[command]


def build_handed_back_error(namespace: str, record: HandBackRecord) -> Conflict:
    phase = find_phase(record)
    if phase is Phase.IMPORTED:
        return Conflict(
            f"the takeover of project {namespace} from {record.location} is unfinished, so either side may have newer "
            "data; choose which data to use",
            hint=_INTERRUPTED_HINT,
        )
    if phase is Phase.FILLING:
        return Conflict(
            f"the hand-back of project {namespace} to {record.location} is unfinished, so its data is incomplete there",
            hint="to finish it, run `cloudless compose down --hand-back` there; to use the cluster's data instead, "
            "run `cloudless compose up --no-take-over`",
        )
    problem = f"project {namespace} was handed back to Docker Compose in {record.location}"
    return Conflict(f"{problem}, so the cluster's data may be outdated; choose which data to use", hint=_CHOICE_HINT)


def require_not_handed_back(view: View, namespace: str, *, allows_takeover: bool = False) -> None:
    if (stored := find_secret(view, namespace, HAND_BACK_CONFIG, Kind.CONFIG)) is None:
        return
    record = decode_hand_back(namespace, stored.newest.sealed)
    if not (allows_takeover and find_phase(record) is Phase.IMPORTED):
        raise build_handed_back_error(namespace, record)
