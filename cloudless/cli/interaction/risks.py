"""Show the risks of a change to workloads, and ask about those that `--accept` does not name."""

from __future__ import annotations

from collections.abc import Collection, Sequence

import click

from cloudless.cli.options import confirmation as terminal
from cloudless.cli.options.global_options import current
from cloudless.client.compose.hooks import Confirmation, Hooks
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.text.control_characters import escape_controls


class _RiskPrompt(Hooks):
    def is_interactive(self) -> bool:
        return terminal.is_interactive()

    def confirm(self, client: Client, confirmation: Confirmation) -> None:
        for line in confirmation.details:
            click.echo(escape_controls(line), err=True)
        terminal.confirm_plan(confirmation.question, yes=False, option="--accept KIND")

    def describe_acceptance(self, kinds: Sequence[RiskKind]) -> str:
        return "add " + " ".join(f"--accept {kind}" for kind in kinds)


def review_risks(client: Client, accepted: Collection[str], risks: Sequence[Risk], *, dry_run: bool = False) -> None:
    """Raises Abort if the user declines, and Conflict if there is no terminal. A dry run only shows the risks."""
    if not risks:
        return
    from cloudless.client.compose.safeguards.risk_review import RiskReview  # slow to import, and rarely needed

    review = RiskReview(client, _RiskPrompt(), current().namespace or "default", accepted)
    if dry_run:
        review.show(risks)
    else:
        review.confirm(risks)
