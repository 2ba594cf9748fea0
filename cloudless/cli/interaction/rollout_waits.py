"""Wait for the rollouts that a command has started, and print their results."""

from __future__ import annotations

from collections.abc import Collection, Sequence

import click

from cloudless.cli.interaction.batch_errors import defer_errors
from cloudless.client.operations.workloads.rollouts import AWAITING_PROMOTION, get_rollout, wait_rolled_out
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import RolloutFailed


def follow_rollouts(
    client: Client,
    namespace: str,
    names: Sequence[str],
    timeout_s: float,
    *,
    until: Collection[str] = (AWAITING_PROMOTION,),
) -> None:
    """Raises RolloutFailed or WaitTimeout. A manual promotion is a separate request, so the wait ends before it."""
    # Remember the rollouts first, because one may be rolled back while the command waits for another.
    records = {name: get_rollout(client, namespace, name).workload.record for name in names[1:]}
    generations = {name: record.rollout_generation for name, record in records.items()}
    with defer_errors(RolloutFailed) as attempt:
        for name in names:
            with attempt():
                summary = wait_rolled_out(client, namespace, name, timeout_s, generations.get(name, 0), until=until)
                click.echo(f"workload/{qualified(namespace, name)}: {summary}", err=True)
