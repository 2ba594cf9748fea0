"""Connect the Compose operations of the client library to the terminal."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager

from cloudless.cli.compose import prompts, takeover_prompt
from cloudless.cli.compose.docker_takeover import Takeover
from cloudless.cli.compose.signal_handling import clean_up_before_termination, ignore_signals, interrupt_on_signals
from cloudless.cli.options import confirmation as terminal
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hand_back.stored_record import find_hand_back
from cloudless.client.compose.hooks import Confirmation, Hooks
from cloudless.client.compose.takeover.hook import TakeoverHook
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.hand_back.record import build_handed_back_error
from cloudless.core.compose.safeguards.risk import RiskKind

_OWN_OPTIONS = {RiskKind.SECRET: "--update-secrets", RiskKind.OTHER_PROJECT: "--same-project"}


class TerminalHooks(Hooks):
    """Hooks that prompt the user and handle signals."""

    build_output_fd = 2

    def confirm(self, client: Client, confirmation: Confirmation) -> None:
        prompts.confirm(client, confirmation)

    def describe_acceptance(self, kinds: Sequence[RiskKind]) -> str:
        options = (_OWN_OPTIONS.get(kind, f"--accept {kind}") for kind in kinds)
        return f"add {' '.join(options)}"

    def offer_free_ports(self, client: Client, ports: Sequence[int]) -> bool:
        from cloudless.cli.interaction.free_ports_prompt import offer_free_ports

        return offer_free_ports(client, ports)

    def is_interactive(self) -> bool:
        return terminal.is_interactive()

    def offer_to_replace(self, directory: str, names: str) -> bool:
        question = f"The command changed {names}. Replace your versions in {directory}?"
        return terminal.offer(question)

    def raise_on_interrupt(self) -> AbstractContextManager[None]:
        return interrupt_on_signals()

    def clean_up_before_termination(self) -> AbstractContextManager[None]:
        return clean_up_before_termination()

    def ignore_interrupts(self) -> AbstractContextManager[None]:
        return ignore_signals()


class DockerTakeoverHook(TakeoverHook):
    """Offers to migrate the project from the local Docker. If `take_over` is None, the user is asked."""

    def __init__(self, take_over: bool | None = None) -> None:
        self._take_over = take_over

    def decide(self, deployment: Deployment) -> Takeover | None:
        return takeover_prompt.decide_takeover(deployment, self._take_over)

    def describe(self, deployment: Deployment) -> Iterable[str]:
        if (record := find_hand_back(deployment)) is not None:
            return [f"warning: {build_handed_back_error(deployment.namespace, record).message}"]
        takeover = takeover_prompt.find_takeover(deployment)
        return takeover_prompt.describe_takeover(takeover) if takeover else ()

    def require_decided(self, deployment: Deployment) -> None:
        super().require_decided(deployment)
        if (takeover := takeover_prompt.find_takeover(deployment)) is not None:
            raise takeover_prompt.build_undecided_error(takeover)
