"""The `cluster scheduler` commands, which configure scoring weights, preemption and rebalancing."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, no_names
from cloudless.cli.options.write_options import if_revision_option, request_id_option

if TYPE_CHECKING:
    from cloudless.rpc.v1.cluster_pb2 import GetSchedulerResponse, SetSchedulerResponse

_WEIGHT_DESCRIPTIONS = {
    "pack": "the scheduler fills nodes up (bin packing)",
    "balance": "the scheduler spreads load evenly",
    "affinity": "the scheduler follows preferred affinity and anti-affinity rules",
    "locality": "the scheduler prefers zones that already run tasks of the workload, followed by other zones in the "
    "same regions",
    "reliability": "the scheduler prefers nodes that have a stable connection to the cluster",
    "cost": "the scheduler prefers nodes whose cloudless.io/cost label has a low value",
    "network": "the scheduler prefers nodes with a low `cloudless.io/network-penalty` label value (range: 0 to 1)",
}


@click.group(cls=LazyGroup)
def scheduler() -> None:
    """Show or change how the scheduler chooses nodes: weights, preemption, rebalancing."""


@scheduler.command("get", cls=Command)
@no_names
def get() -> None:
    """Show the scheduler's scoring weights and its preemption and rebalancing settings."""
    from cloudless.client.operations.cluster.settings import get_scheduler

    options = current()
    with options.client() as client:
        _show_settings(options, get_scheduler(client, read=options.read()))


@scheduler.command("set", cls=Command)
@click.option(
    "--pack", type=int, metavar="N", help="Weight for bin packing, from 0 to 1000. Replaces --balance. Default: 0"
)
@click.option(
    "--balance",
    type=int,
    metavar="N",
    help="Scoring weight for spreading load evenly across nodes. Replaces --pack. Default: 50",
)
@click.option("--affinity", type=int, metavar="N", help="Weight for preferred affinity and anti-affinity. Default: 100")
@click.option(
    "--locality",
    type=int,
    metavar="N",
    help="Scoring weight for zones that already run tasks of the workload. Default: 0",
)
@click.option(
    "--reliability",
    type=int,
    metavar="N",
    help="Scoring weight for nodes with a stable connection to the cluster. Default: 50",
)
@click.option("--cost", type=int, metavar="N", help="Weight for the node label cloudless.io/cost. Default: 50")
@click.option(
    "--network", type=int, metavar="N", help="Weight for the node label cloudless.io/network-penalty. Default: 50"
)
@click.option(
    "--preemption/--no-preemption", default=None, help="Allow preemption of lower-priority tasks. Default: no"
)
@click.option(
    "--rebalance-after",
    "rebalance_after_s",
    type=int,
    metavar="SECONDS",
    help="Number of seconds (5 to 86400) for which the cluster's nodes must be stable before tasks are "
    "rebalanced. Default: 0 (rebalancing is disabled)",
)
@click.option("--defaults", is_flag=True, help="Reset all settings that you do not specify to their defaults.")
@if_revision_option("settings")
@request_id_option
@cluster_wide
@no_names
def set_(if_revision: int, request_id: str, defaults: bool, **params: Any) -> None:
    """Change the scheduler settings.

    Settings that you do not specify keep their current value. Only --rebalance-after causes running tasks to move.
    """
    from cloudless.client.operations.cluster.settings import configure_scheduler

    changes = {name: value for name, value in params.items() if value is not None}
    if not changes and not defaults:
        raise click.UsageError("no settings were specified; run `cloudless cluster scheduler set --help` to list them")
    options = current()
    with options.client() as client:
        response = configure_scheduler(
            client, changes, defaults=defaults, request_id=request_id, if_revision=if_revision
        )
    _show_settings(options, response)


def _show_settings(options: Options, response: GetSchedulerResponse | SetSchedulerResponse) -> None:
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.cli.output.serialization import to_plain

    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    settings = response.settings
    preemption = "the scheduler can stop lower-priority tasks to free up capacity" if settings.preemption else "off"
    weights = [(name, f"{getattr(settings, name):>4}  {meaning}") for name, meaning in _WEIGHT_DESCRIPTIONS.items()]
    after_s = settings.rebalance_after_s
    rebalance = (
        f"the scheduler rebalances tasks one at a time after the cluster's nodes have been stable for {after_s} s"
        if after_s
        else "off"
    )
    show_fields(options, [*weights, ("preemption", preemption), ("rebalance", rebalance)])
