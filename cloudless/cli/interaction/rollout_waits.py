"""Wait for the rollouts that a command has started, and print their results."""

from __future__ import annotations

from collections.abc import Collection, Iterable

import click

from cloudless.cli.interaction.batch_errors import defer_errors
from cloudless.client.operations.workloads.rollouts import AWAITING_PROMOTION, wait_rolled_out
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import RolloutFailed


def follow_rollouts(
    client: Client,
    namespace: str,
    names: Iterable[str],
    timeout_s: float,
    *,
    until: Collection[str] = (AWAITING_PROMOTION,),
) -> None:
    """Raises RolloutFailed or WaitTimeout. A manual promotion is a separate request, so the wait ends before it."""
    with defer_errors(RolloutFailed) as attempt:
        for name in names:
            with attempt():
                summary = wait_rolled_out(client, namespace, name, timeout_s, until=until)
                click.echo(f"workload/{qualified(namespace, name)}: {summary}", err=True)
