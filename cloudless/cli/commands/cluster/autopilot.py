"""The `cluster autopilot` commands, which show and configure the automatic management of etcd members."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import no_names
from cloudless.cli.options.write_options import if_revision_option, request_id_option

if TYPE_CHECKING:
    from cloudless.rpc.v1.cluster_pb2 import GetAutopilotResponse
    from cloudless.rpc.v1.objects_pb2 import AutopilotRecord


@click.group(cls=LazyGroup)
def autopilot() -> None:
    """Configure how the leader adds, promotes and removes etcd members."""


@autopilot.command("get", cls=Command)
def get() -> None:
    """Show the autopilot settings and status, and the health of every member.

    The status includes the last step and the conditions that the autopilot is waiting for.
    """
    from cloudless.cli.output.formats import show_list, show_plain
    from cloudless.cli.output.object_views import JOINERS, MEMBERS
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.cluster.settings import get_autopilot

    options = current()
    with options.client() as client:
        response = get_autopilot(client, read=options.read())
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    if options.output != "name":
        _show_settings(options, response.settings)
        click.echo()
        _show_status(options, response)
        click.echo()
    show_list(options, MEMBERS, sorted(response.members, key=lambda m: m.name))
    if response.joiners and options.output != "name":
        click.echo()
        show_list(options, JOINERS, response.joiners)


@autopilot.command("set", cls=Command)
@click.option("--cleanup/--no-cleanup", default=None, help="Automatically remove dead voters when it is safe to do so.")
@click.option(
    "--dead-after",
    type=float,
    metavar="SECONDS",
    help="Time after which an unreachable voter is considered dead. Default: 300",
)
@click.option(
    "--stabilization",
    type=float,
    metavar="SECONDS",
    help="Time that the cluster must be stable before a dead voter is removed. Default: 10",
)
@click.option(
    "--min-quorum", type=int, metavar="N", help="Minimum number of voters to keep when removing dead voters. Default: 3"
)
@click.option(
    "--learner-stall",
    type=float,
    metavar="SECONDS",
    help="Time after which a stalled learner is removed. This applies only while other coordinators are "
    "waiting to join. Default: 120",
)
@click.option(
    "--catch-up-lag",
    type=int,
    metavar="N",
    help="Maximum replication lag, in Raft entries, for promoting a learner. Default: 1000",
)
@click.option(
    "--catch-up-stable",
    type=float,
    metavar="SECONDS",
    help="How long a learner must stay caught up (see `--catch-up-lag`) before it is promoted. Default: 1",
)
@click.option("--voters-max", type=int, metavar="N", help="Maximum number of voters, up to 7. Default: 7")
@click.option("--even-voters/--odd-voters", default=None, help="Allow or forbid an even number of voters.")
@click.option("--defaults", is_flag=True, help="Reset all settings that you do not specify to their defaults.")
@if_revision_option("settings")
@request_id_option
@no_names
def set_(if_revision: int, request_id: str, defaults: bool, **params: Any) -> None:
    """Change the autopilot settings. Settings that you do not specify keep their current value."""
    from cloudless.client.operations.cluster.settings import configure_autopilot

    fields = {
        "cleanup": "cleanup_dead_voters",
        "dead_after": "dead_after_s",
        "stabilization": "stabilization_s",
        "min_quorum": "min_quorum",
        "learner_stall": "learner_stall_s",
        "catch_up_lag": "catch_up_lag_max",
        "catch_up_stable": "catch_up_stable_s",
        "voters_max": "voters_max",
        "even_voters": "even_voters",
    }
    changes: dict[str, Any] = {fields[name]: value for name, value in params.items() if value is not None}
    if not changes and not defaults:
        raise click.UsageError("no settings were specified; run `cloudless cluster autopilot set --help` to list them")
    options = current()
    with options.client() as client:
        response = configure_autopilot(
            client, changes, defaults=defaults, request_id=request_id, if_revision=if_revision
        )
    if options.output in ("json", "yaml"):
        from cloudless.cli.output.formats import show_plain
        from cloudless.cli.output.serialization import to_plain

        return show_plain(options, to_plain(response))
    _show_settings(options, response.settings)


def _show_settings(options: Options, settings: AutopilotRecord) -> None:
    from cloudless.cli.output.formats import show_fields

    even = (
        "an even number of voters is allowed"
        if settings.even_voters
        else ("the number of voters must be odd, so an extra coordinator remains a learner")
    )
    cleanup = (
        f"a voter is removed when it has been unreachable for {settings.dead_after_s:g} s and the cluster has been "
        f"stable for {settings.stabilization_s:g} s"
    )
    show_fields(
        options,
        [
            ("dead voters", cleanup if settings.cleanup_dead_voters else "kept (cleanup is off)"),
            (
                "voters",
                f"the cluster keeps at least {settings.min_quorum} and at most {settings.voters_max} voters; {even}",
            ),
            (
                "learners",
                f"a learner is promoted after its replication lag stays within {settings.catch_up_lag_max} Raft "
                f"entries for {settings.catch_up_stable_s:g} s; a stalled learner is removed after "
                f"{settings.learner_stall_s:g} s if other coordinators are waiting to join",
            ),
        ],
    )


def _show_status(options: Options, response: GetAutopilotResponse) -> None:
    from cloudless.cli.options.durations import format_age
    from cloudless.cli.output.formats import show_fields
    from cloudless.cli.output.object_views import now_ms

    status = response.status
    waits = [f"{wait.subject}: {wait.reason}" for wait in status.waits]
    replacements = [
        f"{r.record.id} for {r.record.new_id or 'the next coordinator to join'}: {r.step}"
        for r in response.replacements
    ]
    show_fields(
        options,
        [
            ("last step", status.doing or "none yet"),
            ("waits for", "\n".join(waits) or "nothing"),
            ("replacing", "\n".join(replacements)),
            ("since", f"{format_age(status.since_ms, now_ms())} ago" if status.since_ms else ""),
        ],
    )
