"""The events that checkers receive, observed from outside the components that they describe.

Each event is delivered when it occurs, in the order of the run.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from cloudless.core.state import Candidate
from cloudless.ports import Event, Txn

if TYPE_CHECKING:
    from tests.harness.sim.loop import Process


@dataclass(frozen=True, slots=True)
class Stored:
    """The store has a new revision. `by`: the process that asked, None if nobody did.

    `lease_id`: of the lease whose time was over. `transitions` (`core.state.Transition`) are what changed as
    records, before and after.
    """

    revision: int
    by: Process | None
    events: tuple[Event, ...]
    txn: Txn | None
    lease_id: int
    transitions: tuple[Any, ...]
    leader: Candidate | None
    """Who was first in the election's queue just before."""


@dataclass(frozen=True, slots=True)
class AskedStore:
    """A call reached the store and is about to be carried out."""

    by: Process
    call: str
    txn: Txn | None
    revision: int


@dataclass(frozen=True, slots=True)
class SawRevision:
    """A coordinator's state stands at `revision`."""

    life: Any
    revision: int
    digest: int


@dataclass(frozen=True, slots=True)
class StartedLeading:
    """A leader scope started with its state at `revision`."""

    life: Any
    term: int
    revision: int


@dataclass(frozen=True, slots=True)
class StoppedLeading:
    """A leader scope has ended: nothing of it runs any more."""

    life: Any
    term: int


@dataclass(frozen=True, slots=True)
class Followed:
    """An agent took a coordinator's assignments."""

    node_id: str
    term: int
    revision: int


@dataclass(frozen=True, slots=True)
class RefusedAssignments:
    """An agent refused what a coordinator sent."""

    node_id: str
    kind: str


@dataclass(frozen=True, slots=True)
class ReportAcknowledged:
    """An agent received the acknowledgment of a report."""

    node_id: str
    task_id: str
    sequence: int


@dataclass(frozen=True, slots=True)
class Began:
    """An attempt started on a node. `journaled` is the attempt in the agent's journal, or -1 if there is no entry.

    `secrets` holds the values that the attempt received, in template order.
    """

    node_id: str
    task_id: str
    attempt: int
    journaled: int
    secrets: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Lacked:
    """A task could not start because its agent does not have its secrets."""

    node_id: str
    task_id: str


@dataclass(frozen=True, slots=True)
class Finished:
    """An attempt at a task ended on a node."""

    node_id: str
    task_id: str
    attempt: int


@dataclass(frozen=True, slots=True)
class CopyBegan:
    """An agent started to send a volume to another agent. `number` identifies the copy."""

    number: int
    volume_id: str
    node_id: str = ""


@dataclass(frozen=True, slots=True)
class Copied:
    """That copy is complete, under an id of its own."""

    number: int
    volume_id: str
    node_id: str = ""


@dataclass(frozen=True, slots=True)
class Asked:
    """A user started an operation, or retried it with the same request ID."""

    request_id: str
    operation: Any


@dataclass(frozen=True, slots=True)
class Answered:
    """A user's operation was answered: at `revision`, or refused with `error`."""

    request_id: str
    operation: Any
    revision: int
    error: str


@dataclass(frozen=True, slots=True)
class Read:
    """A user's linearizable read, asked when `known_revision` had been acknowledged to somebody."""

    known_revision: int
    revision: int


@dataclass(frozen=True, slots=True)
class Handled:
    """A request ended at a coordinator after `lasted_s` of the `allowed_s` it had.

    `stalled`: the process was frozen in between.
    """

    method: str
    lasted_s: float
    allowed_s: float
    outcome: str
    stalled: bool


@dataclass(frozen=True, slots=True)
class Disturbed:
    """A fault started. `kind` is defined in `faults`, and `who` is the target."""

    kind: str
    who: str


@dataclass(frozen=True, slots=True)
class Soothed:
    """A fault is over."""

    kind: str
    who: str


@dataclass(frozen=True, slots=True)
class Acted:
    """An operator, or fate, did something about members or certificates."""

    act: str
    who: str


@dataclass(frozen=True, slots=True)
class LetIn:
    """A coordinator authorized a call or message. `peer` comes from the client certificate, or is None without one."""

    life: Any
    method: str
    peer: Any


@dataclass(frozen=True, slots=True)
class Renewed:
    """`who` has a new certificate in place of `before`; `now_ms` is its own wall clock."""

    who: str
    before: Any
    made: Any
    now_ms: int


@dataclass(frozen=True, slots=True)
class Looked:
    """Some time has passed: what lasts too long can be noticed."""


Tell = Callable[[Any], None]
