"""Connect the Compose operations of the client library to the terminal."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager

import click

from cloudless.cli.compose import prompts
from cloudless.cli.compose.signal_handling import clean_up_before_termination, ignore_signals, interrupt_on_signals
from cloudless.cli.options import confirmation as terminal
from cloudless.client.compose.hooks import Confirmation, Hooks
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.errors import Conflict, UserError

_LOCAL, _CLUSTER = "docker", "cluster"
_OWN_OPTIONS = {RiskKind.SECRET: "--update-secrets", RiskKind.OTHER_PROJECT: "--same-project"}


class TerminalHooks(Hooks):
    """Hooks that prompt the user and handle signals."""

    build_output_fd = 2
    offers_takeover = True

    def confirm(self, client: Client, confirmation: Confirmation) -> None:
        prompts.confirm(client, confirmation)

    def describe_acceptance(self, kinds: Sequence[RiskKind]) -> str:
        options = (_OWN_OPTIONS.get(kind, f"--accept {kind}") for kind in kinds)
        return f"add {' '.join(options)}"

    def offer_free_ports(self, client: Client, ports: Sequence[int]) -> bool:
        from cloudless.cli.interaction.free_ports_prompt import offer_free_ports

        return offer_free_ports(client, ports)

    def choose_takeover(self, undecided: UserError) -> bool:
        if not terminal.is_interactive():
            raise undecided
        question = (
            "Stop the project's Docker containers and copy their data to the cluster (otherwise, new volumes start "
            "empty)?"
        )
        return terminal.offer(question, default=None)

    def choose_local_data(self, undecided: Conflict) -> bool:
        if not terminal.is_interactive():
            raise undecided
        click.echo(undecided.message, err=True)
        click.echo(f"  {_LOCAL}:   copy the data from this machine, and keep the cluster's data as a copy", err=True)
        click.echo(f"  {_CLUSTER}:  continue without the changes that were made in Docker Compose", err=True)
        return bool(click.prompt("Data to use", type=click.Choice([_LOCAL, _CLUSTER]), err=True) == _LOCAL)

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
