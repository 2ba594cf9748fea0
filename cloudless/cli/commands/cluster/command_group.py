"""The `cluster` command group and its `status`, `members`, `leader`, `transfer-leader` and `digest` commands."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.global_options import Command, connect_early, current
from cloudless.cli.options.name_completion import COORDINATOR
from cloudless.cli.options.unsupported_options import no_names

EXIT_DIGESTS_DIFFER = 1


_LAZY = {
    "create": ("cloudless.cli.commands.cluster.create:create", "Create a cluster on one or more servers over SSH."),
    "bootstrap": ("cloudless.cli.commands.cluster.bootstrap:bootstrap", "Create the bootstrap file for a new cluster."),
    "join": (
        "cloudless.cli.commands.cluster.members:join",
        "Show how to add a coordinator, or wait until it has joined.",
    ),
    "leave": ("cloudless.cli.commands.cluster.members:leave", "Remove a running coordinator gracefully."),
    "remove": ("cloudless.cli.commands.cluster.members:remove", "Remove a stopped or lost coordinator."),
    "replace": ("cloudless.cli.commands.cluster.members:replace", "Replace a dead coordinator with a new one."),
    "promote": ("cloudless.cli.commands.cluster.members:promote", "Promote a learner to voter now."),
    "update-member": (
        "cloudless.cli.commands.cluster.members:update_member",
        "Change the raft address of a coordinator.",
    ),
    "scheduler": (
        "cloudless.cli.commands.cluster.scheduler:scheduler",
        "Show or change how the scheduler chooses nodes.",
    ),
    "autopilot": (
        "cloudless.cli.commands.cluster.autopilot:autopilot",
        "Show or change how the leader manages etcd members.",
    ),
    "resume": (
        "cloudless.cli.commands.cluster.resume:resume",
        "Resume backups, schedules and DNS updates after a recovery.",
    ),
    "free-ports": (
        "cloudless.cli.commands.cluster.free_ports:free_ports",
        "Free the ports 8080, 3000, 8081 and 9090 for workloads.",
    ),
    "doctor": ("cloudless.cli.commands.cluster.doctor:doctor", "Diagnose cluster problems and suggest fixes."),
    "what-if": ("cloudless.cli.commands.cluster.what_if:what_if", "Predict what happens if a node or a zone fails."),
    "debug": ("cloudless.cli.commands.cluster.debug:debug", "Collect diagnostics in an archive, without secrets."),
    "maintenance": (
        "cloudless.cli.commands.cluster.maintenance:maintenance",
        "Show etcd's disk usage or free up space.",
    ),
    "upgrade": (
        "cloudless.cli.commands.cluster.upgrade:upgrade",
        "Check whether an upgrade is safe, or finish an upgrade.",
    ),
    "snapshot": (
        "cloudless.cli.commands.cluster.snapshot:snapshot",
        "Manage backups: save, list, inspect, verify, restore, prune.",
    ),
    "recover": (
        "cloudless.cli.commands.cluster.recover:recover",
        "Rebuild the cluster from this host's data after a loss of quorum.",
    ),
}


@click.group(cls=LazyGroup, lazy=_LAZY)
def cluster() -> None:
    """Manage the coordinators: membership, leadership, health, backups."""


@cluster.command("status", cls=Command)
def status() -> None:
    """Show the cluster status as reported by one coordinator.

    This command works without a quorum. Exits with 3 if the cluster is unavailable, and with 0 if it is ok or degraded.
    """
    connect_early()
    from cloudless.cli.output.cluster_status import finish_status, show_status
    from cloudless.client.operations.cluster.status import get_current_status

    options = current()
    with options.client() as client:
        response = get_current_status(client)
    show_status(options, response)
    finish_status(response)


@cluster.command("members", cls=Command)
def members() -> None:
    """List the etcd members and their health. Coordinators that are waiting to join are also listed.

    Both voters and learners are listed. LAG is the number of raft entries by which a member is behind the responding
    coordinator. NOTE shows a member's problem or what the autopilot is waiting for.
    """
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.object_views import JOINERS, MEMBERS
    from cloudless.client.operations.cluster.members import list_members

    options = current()
    with options.client() as client:
        response = list_members(client)
    show_list(options, MEMBERS, sorted(response.members, key=lambda m: m.name))
    if response.joiners and options.output in ("table", "wide"):
        click.echo()
        show_list(options, JOINERS, response.joiners)


@cluster.command("leader", cls=Command)
def leader() -> None:
    """Show the current leader and its leadership term. Exits with 3 if there is no leader."""
    from cloudless.cli.output.formats import show_plain
    from cloudless.client.operations.cluster.status import get_leader

    options = current()
    with options.client() as client:
        leader_id, term = get_leader(client)
    if options.output in ("json", "yaml"):
        show_plain(options, {"leaderId": leader_id, "term": term})
    elif options.output == "name":
        click.echo(f"coordinator/{leader_id}")
    else:
        click.echo(f"{leader_id} (term {term})")


@cluster.command("transfer-leader", cls=Command)
@click.argument("coordinator_id", type=COORDINATOR, required=False, default="")
def transfer_leader(coordinator_id: str) -> None:
    """Transfer leadership to COORDINATOR_ID, or to any other coordinator."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.cluster.status import transfer_leadership

    with current().client() as client:
        response = transfer_leadership(client, coordinator_id)
    show_done(
        current(),
        "coordinator",
        response.leader_id,
        f"is now the leader (election term {response.term})",
    )


@cluster.command("digest", cls=Command)
@click.option(
    "--revision",
    default=0,
    metavar="N",
    help="Store revision to compare. Default: the newest revision that all coordinators have.",
)
@no_names
def digest(revision: int) -> None:
    """Compare the state of all coordinators at the same revision. Exits with 1 if the states differ."""
    from cloudless.cli.output.formats import show_plain, show_table
    from cloudless.client.operations.cluster.state_comparison import compare_digests

    options = current()
    comparison = compare_digests(options.addresses(), options.timeout_s, revision, options.credentials())
    if options.output in ("json", "yaml"):
        show_plain(options, comparison.plain())
    else:
        rows = [
            [address, result.coordinator_id or "-", str(result.revision or "-"), result.digest or result.error]
            for address, result in comparison.seen.items()
        ]
        show_table(options, ["ADDRESS", "COORDINATOR", "REVISION", "DIGEST"], rows)
    if not comparison.equal:
        click.echo(
            f"consistency check failed at revision {comparison.revision}: at least one coordinator returned a "
            "different state digest or no digest",
            err=True,
        )
        click.get_current_context().exit(EXIT_DIGESTS_DIFFER)
