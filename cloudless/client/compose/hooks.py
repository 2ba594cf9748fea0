"""The parts of a Compose operation that depend on a terminal. The defaults suit a program that runs unattended."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass

from cloudless.client.transport.cancellation import CancelScope
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.errors import Conflict
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


@dataclass(frozen=True, slots=True, kw_only=True)
class Confirmation:
    """A risky step that the user must confirm.

    A prompt shows `details`, the affected `volumes` and the `question`. A refusal shows `problem` and `remedy`.
    `abandons_data` is true if a service would start without its existing data, and `action` then describes what `--yes`
    does. `deletes_volumes` is true if `volumes` are deleted, and `purge` makes the deletion permanent. A deletion has
    no `question`, because the wording depends on whether the deletion can be undone.
    """

    namespace: str
    problem: str
    remedy: str = ""
    question: str = ""
    details: Sequence[str] = ()
    volumes: Sequence[PersistentVolume] = ()
    abandons_data: bool = False
    action: str = "continue without the data"
    deletes_volumes: bool = False
    purge: bool = False


class Hooks:
    """Callbacks for Compose operations. The CLI overrides them to use the terminal."""

    build_output_fd: int | None = None
    """The file descriptor for the output of `docker build`. If it is None, each line becomes a progress event."""

    def confirm(self, client: Client, confirmation: Confirmation) -> None:
        """Return if the step may proceed, and raise an exception otherwise."""
        hints = (confirmation.remedy, "to continue anyway, pass `assume_yes=True`")
        raise Conflict(confirmation.problem, hint="; ".join(filter(None, hints)))

    def always_refuses(self, kind: RiskKind) -> bool:
        """Return whether a risk stops an unattended command even in a project without `confirmRisks`."""
        return kind in (RiskKind.DETACHED_DATA, RiskKind.SECRET, RiskKind.NEW_DIRECTORY)

    def describe_acceptance(self, kinds: Sequence[RiskKind]) -> str:
        """Return the instruction for accepting these kinds of risk."""
        return f"pass `accept={[kind.value for kind in kinds]}`, or `assume_yes=True` to accept every change"

    def offer_free_ports(self, client: Client, ports: Sequence[int]) -> bool:
        """Offer to move the coordinators off the `ports` that the project publishes. Return whether they have moved."""
        return False

    def is_interactive(self) -> bool:
        """Return whether a user can answer questions that an unattended program is never asked."""
        return False

    def offer_bind_mounts(self, node: str, paths: str) -> bool:
        """Return whether the user wants to mount the local `paths` from `node` instead of copying them."""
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
