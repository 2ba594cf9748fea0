"""The `cluster what-if` command, which predicts the effects of losing hosts."""

from __future__ import annotations

import click

from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NODE
from cloudless.cli.options.unsupported_options import ignores_namespace, no_names


@click.command("what-if", cls=Command)
@click.option(
    "--lose",
    type=NODE,
    multiple=True,
    metavar="NAME",
    help="Node, coordinator or zone that fails. Repeat the option for hosts that fail together. If a zone has the "
    "same name as a host, write zone/NAME.",
)
@ignores_namespace("the analysis covers all namespaces")
@no_names
def what_if(lose: tuple[str, ...]) -> None:
    """Predict what happens if a node or a zone fails.

    Shows which tasks move where, which tasks cannot be replaced, how much data of each volume is lost, and whether the
    quorum survives. Without --lose, prints a summary for each node. The command changes nothing.
    """
    from cloudless.cli.output.loss_reports import show_report, show_summaries
    from cloudless.client.operations.monitoring.what_if import predict_losses

    options = current()
    with options.client() as client:
        reports = predict_losses(client, lose, options.read())
    if lose:
        show_report(options, reports[0])
    else:
        show_summaries(options, reports)
