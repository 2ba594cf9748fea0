"""The parts of a Compose operation that depend on a terminal. The defaults suit a program that runs unattended."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass

from cloudless.client.transport.cancellation import CancelScope
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.confirmation import build_unconfirmed_error
from cloudless.errors import Conflict, UserError
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


@dataclass(frozen=True, slots=True, kw_only=True)
class Confirmation:
    """A risky step that the user must confirm.

    A prompt shows `details`, the affected `volumes` and the `question`. A refusal shows the `problem`.
    `deletes_volumes` is true if `volumes` are deleted, and `purge` makes the deletion permanent. A deletion has no
    `question`, because the wording depends on whether the deletion can be undone.
    """

    namespace: str
    problem: str
    question: str = ""
    details: Sequence[str] = ()
    volumes: Sequence[PersistentVolume] = ()
    deletes_volumes: bool = False
    purge: bool = False


class Hooks:
    """Callbacks for Compose operations. The CLI overrides them to use the terminal."""

    build_output_fd: int | None = None
    """The file descriptor for the output of `docker build`. If it is None, each line becomes a progress event."""
    offers_takeover = False
    """Whether `choose_takeover` is called. Otherwise, starting without the local Docker's data is a risk."""

    def confirm(self, client: Client, confirmation: Confirmation) -> None:
        """Return if the step may proceed, and raise an exception otherwise."""
        raise build_unconfirmed_error(confirmation.problem, "pass `assume_yes=True`")

    def describe_acceptance(self, kinds: Sequence[RiskKind]) -> str:
        """Return the instruction for accepting these kinds of risk."""
        if RiskKind.OTHER_PROJECT in kinds:
            return "pass `same_project=True`"
        return f"pass `accept={[kind.value for kind in kinds]}`"

    def offer_free_ports(self, client: Client, ports: Sequence[int]) -> bool:
        """Offer to move the coordinators off the `ports` that the project publishes. Return whether they have moved."""
        return False

    def choose_takeover(self, undecided: UserError) -> bool:
        """Return whether to copy a project's data from the local Docker, or raise `undecided`."""
        raise undecided

    def choose_local_data(self, undecided: Conflict) -> bool:
        """Return whether a handed-back project continues with the data of Docker Compose, or raise `undecided`."""
        raise undecided

    def is_interactive(self) -> bool:
        """Return whether a user can answer questions that an unattended program is never asked."""
        return False

    def offer_to_replace(self, directory: str, names: str) -> bool:
        """Return whether the user wants to replace local files with the versions that a one-off command wrote."""
        return False

    def raise_on_interrupt(self) -> AbstractContextManager[None]:
        """Make an interruption of the `with` block raise an exception, so that the operation can clean up."""
        return nullcontext()

    def clean_up_before_termination(self) -> AbstractContextManager[None]:
        """Run the cleanup of the `with` block before a signal terminates the process."""
        return nullcontext()

    def ignore_interrupts(self) -> AbstractContextManager[None]:
        """Let the cleanup in the `with` block finish even if the operation is canceled."""
        return CancelScope().activate()
