"""Membership commands: `cluster join`, `leave`, `remove`, `replace`, `promote` and `update-member`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cloudless.cli.options.confirmation import confirm_plan, describe_cluster, yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import COORDINATOR
from cloudless.cli.options.unsupported_options import text_only
from cloudless.cli.options.waiting import wait_options, wait_timeout_option
from cloudless.cli.options.write_options import request_id_option

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse


@click.command("join", cls=Command)
@click.argument("node_id", required=False, default="")
@click.option("--wait", is_flag=True, help="Wait until NODE_ID is a voter.")
@wait_timeout_option(120.0)
@text_only
def join(node_id: str, wait: bool, wait_timeout: float) -> None:
    """Show how to add a coordinator to this cluster, or wait until NODE_ID has joined.

    A new coordinator joins automatically: it contacts one of its configured join addresses and enters a queue. The
    leader adds the coordinator as a learner. The learner is promoted to voter when it has caught up and the promotion
    results in an odd number of voters. `cluster members` shows the queue and what each coordinator is waiting for.
    """
    from cloudless.client.operations.cluster.members import wait_for_voter

    if not wait:
        return _print_join_instructions(node_id or "coordinator-4")
    if not node_id:
        raise click.UsageError("--wait requires the ID of the coordinator to wait for")
    with current().client() as client:
        wait_for_voter(client, node_id, wait_timeout)
    click.echo(f"{node_id} is a voter")


def _print_join_instructions(node_id: str) -> None:
    from cloudless.client.operations.cluster.status import get_status

    with current().client() as client:
        status = get_status(client)
    addresses = sorted(
        coordinator.record.api_address for coordinator in status.coordinators if coordinator.record.api_address
    )
    join = ",".join(address.removesuffix(":8080") for address in addresses or current().coordinators)
    click.echo(f"On the new host, run:  cloudless coordinator install --name {node_id} --join {join} --token TOKEN\n")
    click.echo(
        "Alternatively, run the coordinator without installing a service (replace HOST with the new host's address):\n"
    )
    _show_variables(node_id, status)
    click.echo(f"Then run on this machine:  cloudless cluster join --wait {node_id}")


def _show_variables(node_id: str, status: GetStatusResponse) -> None:
    from cloudless.core.cluster.seeds.common_ports import UNCOMMON_API_PORT, move_address, port_of

    addresses = sorted(c.record.api_address for c in status.coordinators if c.record.api_address)
    listeners = {"BIND_ADDR": "0.0.0.0:8080", "ADVERTISE_ADDR": "HOST:8080", "RAFT_ADDR": "HOST:3000"}
    if UNCOMMON_API_PORT in map(port_of, addresses):
        listeners |= {"HTTP_ADDR": "0.0.0.0:8081", "METRICS_ADDR": "0.0.0.0:9090"}
        listeners = {name: move_address(address) for name, address in listeners.items()}
    variables = {
        "CLOUDLESS_NODE_ID": node_id,
        **{f"CLOUDLESS_{name}": address for name, address in listeners.items()},
        "CLOUDLESS_RAFT_JOIN_ADDR": ",".join(addresses) or ",".join(current().coordinators),
        "CLOUDLESS_DATA_DIR": "/var/lib/cloudless",
    }
    context = current().find_context()
    if context is not None:
        variables["CLOUDLESS_JOIN_TOKEN"] = "TOKEN"
        if context.join_addresses:
            variables["CLOUDLESS_ENROL_AT"] = ",".join(context.join_addresses)
    for name, value in variables.items():
        click.echo(f"  export {name}={value}")
    click.echo("  cloudless coordinator run\n")
    if context is not None:
        click.echo(f"Replace TOKEN with the output of:  cloudless token create --role coordinator --name {node_id}")


@click.command("leave", cls=Command)
@click.argument("coordinator_id", type=COORDINATOR)
@yes_option
@click.option(
    "--force",
    is_flag=True,
    help="Leave the cluster even if some coordinators cannot connect to each other. etcd still performs its "
    "own quorum check.",
)
def leave(coordinator_id: str, yes: bool, force: bool) -> None:
    """Gracefully remove a running coordinator from the cluster.

    COORDINATOR_ID transfers leadership, removes its etcd member, moves its data aside and stops. To join again, it
    needs CLOUDLESS_REJOIN=true. The command fails if the remaining coordinators would have no healthy majority. If the
    coordinator is no longer running, use `replace` or `remove`.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.cluster.members import leave_cluster, plan_leave

    options = current()
    with options.client() as client:
        plan = plan_leave(client, coordinator_id)
    confirm_plan(f"Permanently remove {plan.coordinator_id} from cluster {describe_cluster()}?", yes=yes)
    leave_cluster(options, plan, force=force)
    show_done(options, "coordinator", plan.coordinator_id, "has left")
    with plan.connect_to_others(options) as client:
        _print_remaining_voters(client, plan.coordinator_id)


@click.command("remove", cls=Command)
@click.argument("coordinator_id", type=COORDINATOR)
@yes_option
@click.option(
    "--force",
    is_flag=True,
    help="Skip the health check of the remaining coordinators. etcd still performs its own quorum check.",
)
@request_id_option
def remove(coordinator_id: str, yes: bool, force: bool, request_id: str) -> None:
    """Remove a coordinator's etcd member from the cluster.

    COORDINATOR_ID can also be a hexadecimal member ID. If the coordinator is still running, use `leave` instead.

    The command fails if the remaining voters would have no majority of responding coordinators. Use --force to skip
    this check when connections are down but etcd is healthy. etcd always rejects a removal that would break its quorum.
    Without a quorum, no member can be removed; use `cloudless cluster recover` instead.

    A removed coordinator stops. It can join again with CLOUDLESS_REJOIN=true or an empty data directory.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.cluster.members import remove_member

    confirm_plan(f"Permanently remove {coordinator_id} from cluster {describe_cluster()}?", yes=yes)
    with current().client() as client:
        remove_member(client, coordinator_id, force=force, request_id=request_id)
        show_done(current(), "coordinator", coordinator_id, "removed")
        _print_remaining_voters(client, coordinator_id)


@click.command("promote", cls=Command)
@click.argument("coordinator_id", type=COORDINATOR)
def promote(coordinator_id: str) -> None:
    """Promote learner COORDINATOR_ID to voter now. The learner is promoted even if this results in an even number of
    voters.

    etcd does not promote a learner that has not caught up.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.cluster.members import promote_member

    with current().client() as client:
        voters = promote_member(client, coordinator_id)
    show_done(current(), "coordinator", coordinator_id, f"promoted to voter; the cluster now has {voters} voters")
    if voters % 2 == 0:
        click.echo(
            f"an even number of voters does not improve fault tolerance: {voters} voters tolerate as many "
            f"failures as {voters - 1}",
            err=True,
        )


@click.command("replace", cls=Command)
@click.argument("dead_id", type=COORDINATOR)
@click.argument("new_id", required=False, default="")
@click.option("--cancel", is_flag=True, help="Cancel the replacement and keep DEAD_ID as a member.")
@wait_options(600.0)
@request_id_option
def replace(dead_id: str, new_id: str, cancel: bool, wait: bool, wait_timeout: float, request_id: str) -> None:
    """Replace the dead coordinator DEAD_ID with NEW_ID.

    NEW_ID defaults to the next coordinator that requests to join. Once the new coordinator requests to join, the
    cluster removes the dead member, adds the new member as a learner and promotes it when it has caught up. The
    replacement runs in the background; run the command again to watch its progress. To reuse the name on a new host,
    set NEW_ID to the same value as DEAD_ID.

    To install the new host over SSH and replace the dead host's agent too, use `cloudless node add --replace` instead.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.cluster.members import replace_member, wait_for_replacement
    from cloudless.client.operations.cluster.status import get_status

    with current().client() as client:
        response = replace_member(client, dead_id, new_id, cancel=cancel, request_id=request_id)
        if cancel:
            return show_done(current(), "coordinator", dead_id, "will no longer be replaced")
        show_done(current(), "coordinator", dead_id, f"will be replaced by {new_id or 'the next coordinator to join'}")
        if response.newcomer == "away" and current().output in ("table", "wide"):
            name_option = f" --name {new_id}" if new_id else ""
            click.echo(
                "\nIf the new coordinator is not running yet, install it over SSH (replace HOST with its address):\n\n"
                f"  cloudless node add --prepare --replace --old-name {dead_id}{name_option} root@HOST\n\n"
                "Alternatively, run these commands on its host:\n"
            )
            _show_variables(new_id or "coordinator-4", get_status(client))
        if wait:
            wait_for_replacement(client, dead_id, new_id, wait_timeout)
            show_done(current(), "coordinator", dead_id, "was replaced")


@click.command("update-member", cls=Command)
@click.argument("coordinator_id", type=COORDINATOR)
@click.option(
    "--raft-address", required=True, metavar="HOST:PORT", help="New address of the coordinator's etcd member."
)
@request_id_option
def update_member(coordinator_id: str, raft_address: str, request_id: str) -> None:
    """Change the raft address of COORDINATOR_ID. Run this command before you restart the coordinator at the new
    address.

    This is needed only if the other coordinators have no quorum without it. Otherwise, the coordinator announces its
    new address when it starts.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.cluster import members

    with current().client() as client:
        members.update_member(client, coordinator_id, raft_address, request_id=request_id)
    message = f"updated; restart the coordinator with CLOUDLESS_RAFT_ADDR={raft_address} to use the new Raft address"
    show_done(current(), "coordinator", coordinator_id, message)


def _print_remaining_voters(client: Client, removed_id: str) -> None:
    """Print the remaining voters and the fault tolerance of the cluster, if the members can be listed."""
    from cloudless.client.operations.cluster.members import list_remaining_voters
    from cloudless.core.cluster.membership.quorum import describe_voters

    if remaining := list_remaining_voters(client, removed_id):
        click.echo(describe_voters(remaining), err=True)
