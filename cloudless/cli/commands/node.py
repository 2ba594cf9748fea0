"""The `node` commands, which manage the machines that run tasks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NODE
from cloudless.cli.options.unsupported_options import cluster_wide
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import dry_run_option, if_revision_option, request_id_option, validate_dry_run

if TYPE_CHECKING:
    from cloudless.cli.interaction.batch_errors import Attempt
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.node_pb2 import Node, UpdateNodeResponse

    NodeUpdate = Callable[..., UpdateNodeResponse]
    """An operation that takes a client, a node ID, and the keyword arguments `request_id` and `if_revision`."""

LISTED_NODES_MAX = 5


@click.group(
    cls=LazyGroup,
    lazy={
        "add": (
            "cloudless.cli.commands.hosts.add:add",
            "Install cloudless on hosts over SSH and add them to the cluster.",
        ),
        "move-data": (
            "cloudless.cli.commands.hosts.move_data:move_data",
            "Move a node's volumes and other data to another disk.",
        ),
        "reboot": ("cloudless.cli.commands.hosts.reboot:reboot", "Reboot hosts over SSH, one at a time."),
        "retire": (
            "cloudless.cli.commands.hosts.retire:retire",
            "Move everything off a host, remove it and uninstall cloudless.",
        ),
    },
)
def node() -> None:
    """Manage nodes, the machines that run tasks."""


@node.command("list", cls=Command)
@click.option(
    "--selector", "-l", multiple=True, metavar="KEY=VALUE,…", help="Filter by ID, zone, region, type, phase or a label."
)
def list_nodes(selector: tuple[str, ...]) -> None:
    """List the nodes in the cluster and their status. The CPU and MEM columns show the reserved amount and the
    capacity.
    """
    from cloudless.cli.options.selectors import parse_selector
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.object_views import NODES
    from cloudless.client.operations import nodes as node_operations

    options, labels = current(), parse_selector(selector)
    with options.client() as client:
        nodes = node_operations.list_nodes(client, labels, read=options.read())
    empty_message = (
        "no nodes match the selector" if selector else "no nodes found; run `cloudless token create` to add a host"
    )
    show_list(options, NODES, nodes, empty=empty_message)
    _warn_about_nodes(nodes)


@node.command("get", cls=Command)
@click.argument("node_id", type=NODE)
def get(node_id: str) -> None:
    """Show a one-line summary of NODE_ID, followed by any proxy and network problems."""
    from cloudless.cli.output.formats import show_list, show_plain
    from cloudless.cli.output.network_views import describe_network
    from cloudless.cli.output.object_views import NODES
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.nodes import get_node

    options = current()
    with options.client() as client:
        node = get_node(client, node_id, read=options.read())
    if options.output in ("json", "yaml"):
        show_plain(options, to_plain(node))
    else:
        show_list(options, NODES, [node])
        for name, text in describe_network(node.info.network) if options.output != "name" else ():
            click.echo(f"  {name}: {text}", err=True)
    _warn_about_nodes([node])


def _warn_about_nodes(nodes: Sequence[Node]) -> None:
    """Warn about node problems that the PHASE column does not show."""
    from cloudless.cli.output.problem_views import format_problems
    from cloudless.core.tasks.node_feature_warnings import find_memory_limit_problem

    problems = [problem for node in nodes for problem in node.cluster_problems]
    for line in format_problems(problems, wide=current().output == "wide", with_fix=False):
        click.echo(line, err=True)
    nodes_by_reason: dict[str, list[str]] = {}
    for node in nodes:
        if reason := find_memory_limit_problem(node.info.unable):
            nodes_by_reason.setdefault(reason, []).append(node.id)
    for reason, names in nodes_by_reason.items():
        node_names = ", ".join(names[:LISTED_NODES_MAX]) + (
            f" and {len(names) - LISTED_NODES_MAX} more" if len(names) > LISTED_NODES_MAX else ""
        )
        click.echo(
            "warning: process tasks that set `resources.limits.memory` are not scheduled on nodes that cannot "
            f"enforce memory limits ({node_names}): {reason}",
            err=True,
        )


@node.command("top", cls=Command)
@click.argument("node_ids", type=NODE, nargs=-1)
@click.option("--disk", is_flag=True, help="List what uses each disk and backup target, and the command that frees it.")
def top(node_ids: tuple[str, ...], disk: bool) -> None:
    """Show the current resource usage of NODE_IDS, or of all nodes."""
    if disk:
        return _show_disk_usage(node_ids)
    from cloudless.cli.output.top import NODE_TOP, NodeTop, get_total_resources, show_usage
    from cloudless.client.operations.nodes import list_nodes, read_node_usage
    from cloudless.core.model import Resources

    options = current()
    with options.client() as client:
        nodes = list_nodes(client, read=options.read())
        response = read_node_usage(client, node_ids, read=options.read())
    capacity = {node.id: get_total_resources(node.info) for node in nodes}
    tops = [NodeTop(used, capacity.get(used.node_id, Resources())) for used in response.nodes]
    tops.sort(key=lambda top: -top.used.usage.cpu_millicores)
    show_usage(options, NODE_TOP, tops, response.silent_node_ids, "no node responded")


def _show_disk_usage(node_ids: tuple[str, ...]) -> None:
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.top import DISK_USAGE
    from cloudless.client.operations.nodes import read_disk_usage
    from cloudless.client.progress import warn

    options = current()
    with options.client() as client:
        response = read_disk_usage(client, node_ids, read=options.read())
    show_list(options, DISK_USAGE, response.items, empty="no node responded")
    for warning in response.warnings:
        warn(warning)


@node.command("describe", cls=Command)
@click.argument("node_id", type=NODE)
def describe(node_id: str) -> None:
    """Show the capacity, reservations, labels, tasks and recent events of NODE_ID.

    With --namespace, only the tasks in that namespace are listed. An identity that is bound to namespaces sees only the
    tasks in those namespaces, and no events.
    """
    from cloudless.cli.output.formats import show_list, show_plain
    from cloudless.cli.output.object_views import EVENTS, NODES, TASKS
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.nodes import get_node, read_node_activity

    options = current()
    with options.client() as client:
        node = get_node(client, node_id, read=options.read())
        if options.output == "name":
            return show_list(options, NODES, [node])
        activity = read_node_activity(client, node_id, options.namespace_option, read=options.read())
    namespaces, tasks, events = activity.namespaces, activity.tasks, activity.events or []
    if options.output in ("json", "yaml"):
        return show_plain(
            options,
            {"node": to_plain(node), "tasks": [to_plain(t) for t in tasks], "events": [to_plain(e) for e in events]},
        )
    _show_details(node)
    click.echo(f"\nTasks in {', '.join(namespaces)}" if namespaces else "\nTasks")
    show_list(options, TASKS, tasks, empty="none")
    click.echo("\nEvents")
    restricted = "events are not shown because your identity is restricted to specific namespaces"
    show_list(options, EVENTS, events, empty=restricted if activity.events is None else "none")


def _show_details(node: Node) -> None:
    from cloudless.cli.options.durations import format_age, format_duration
    from cloudless.cli.output.formats import show_fields
    from cloudless.cli.output.network_views import describe_network
    from cloudless.cli.output.object_views import format_labels, format_resources, format_taint, now_ms
    from cloudless.cli.output.problem_views import format_problems
    from cloudless.core.text.quantities import format_mb

    info, last_contact_s = node.info, node.last_heard_s
    show_fields(
        current(),
        [
            ("node", node.id),
            ("phase", node.phase),
            ("problems", "\n".join(format_problems(node.cluster_problems, wide=True))),
            ("reason", node.status.reason),
            ("since", format_age(node.status.since_ms, now_ms())),
            ("reliability", f"{node.status.reliability:.0%}" if node.status.HasField("reliability") else "100%"),
            (
                "last contact",
                f"{format_duration(last_contact_s)} ago"
                if last_contact_s >= 0
                else "none with the queried coordinator",
            ),
            (
                "location",
                f"the node is in region {info.region or '-'} and zone {info.zone or '-'}, and its type is "
                f"{info.type or '-'}",
            ),
            ("capacity", format_resources(info.capacity)),
            ("system reserve", f"memory {format_mb(info.memory_reserve_mb)}" if info.memory_reserve_mb else ""),
            ("reserved", format_resources(node.reserved)),
            ("free", format_resources(node.free)),
            ("executors", ", ".join(info.executors)),
            ("capabilities", ", ".join(info.capabilities) or "-"),
            *((f"cannot {ability}", reason) for ability, reason in sorted(info.unable.items())),
            ("devices", ", ".join(info.devices) or "-"),
            ("labels", format_labels({**info.labels, **node.spec.labels})),
            ("taints", ", ".join(format_taint(taint) for taint in node.spec.taints)),
            ("address", info.address),
            *describe_network(info.network),
            ("version", info.version),
            ("enrolled", f"{format_age(info.enrolled_at_ms, now_ms())} ago"),
        ],
    )


@node.command("cordon", cls=Command)
@click.argument("node_ids", type=NODE, nargs=-1, required=True)
@request_id_option
@if_revision_option("node")
@cluster_wide
def cordon(node_ids: tuple[str, ...], if_revision: int, request_id: str) -> None:
    """Mark NODE_IDS as unschedulable. The nodes get no new tasks, but their existing tasks keep running."""
    from cloudless.client.operations.nodes import cordon_node

    _update_all(node_ids, if_revision, request_id, "cordoned", cordon_node)


@node.command("uncordon", cls=Command)
@click.argument("node_ids", type=NODE, nargs=-1, required=True)
@request_id_option
@if_revision_option("node")
@cluster_wide
def uncordon(node_ids: tuple[str, ...], if_revision: int, request_id: str) -> None:
    """Mark NODE_IDS as schedulable again. This also cancels a drain."""
    from cloudless.client.operations.nodes import uncordon_node

    _update_all(node_ids, if_revision, request_id, "uncordoned", uncordon_node)


@node.command("drain", cls=Command)
@click.argument("node_ids", type=NODE, nargs=-1, required=True)
@click.option(
    "--deadline",
    default="",
    metavar="DURATION",
    help="Stop any remaining tasks after this duration, such as 10m. The duration is added to --wait-timeout.",
)
@wait_options(300.0)
@click.option("--dry-run", is_flag=True, help="Show where the tasks and volumes would move, and change nothing.")
@click.option(
    "--yes", "-y", is_flag=True, help="Do not ask for confirmation, even if moved tasks will lose their data."
)
@request_id_option
@if_revision_option("node")
@cluster_wide
def drain(
    node_ids: tuple[str, ...],
    deadline: str,
    wait: bool,
    wait_timeout: float,
    dry_run: bool,
    yes: bool,
    if_revision: int,
    request_id: str,
) -> None:
    """Move all tasks off NODE_IDS and stop scheduling new tasks there.

    A task is stopped once its replacement is running. If there is no capacity for a replacement, tasks are stopped only
    while enough replicas stay available. Run `uncordon` to cancel the drain.

    A volume with a standby moves to it without losing data, which briefly stops its containers.
    """
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.interaction.stranded_volumes import confirm_drain, warn_stopped
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.node_drain import wait_drained
    from cloudless.client.operations.nodes import drain_node

    deadline_s = _parse_deadline(deadline)
    _validate_write_options(node_ids, if_revision, request_id)
    if dry_run:
        return _show_drain_plan(node_ids, has_deadline=bool(deadline_s))
    with current().client() as client, defer_errors() as attempt:
        for node_id in node_ids:
            confirm_drain(client, node_id, assume_yes=yes)
        update = partial(drain_node, deadline_s=deadline_s, request_id=request_id, if_revision=if_revision)
        draining = _update_each(client, attempt, node_ids, "draining", update, has_deadline=bool(deadline_s))
        for node_id, response in draining.items() if wait else ():
            wait_drained(client, node_id, deadline_s + wait_timeout)
            show_done(current(), "node", node_id, "drained")
            warn_stopped(client, node_id, response.bound_tasks)


def _show_drain_plan(node_ids: tuple[str, ...], *, has_deadline: bool) -> None:
    from cloudless.cli.output.loss_reports import show_drain
    from cloudless.client.operations.monitoring.what_if import predict_drain

    if len(node_ids) > 1:  # Separate predictions would move the tasks to each other's nodes.
        raise click.UsageError(
            "--dry-run previews one node at a time; to check whether the cluster can run without several nodes, run "
            f"`cloudless cluster what-if --lose {' --lose '.join(node_ids)}`"
        )
    with current().client() as client:
        show_drain(current(), node_ids[0], predict_drain(client, node_ids[0], has_deadline=has_deadline))


def _parse_deadline(text: str) -> float:
    from cloudless.core.text.quantities import parse_duration_s

    try:
        return parse_duration_s(text) if text else 0.0
    except ValueError as error:
        raise click.UsageError(f"--deadline {error}") from error


@node.command("remove", cls=Command)
@click.argument("node_ids", type=NODE, nargs=-1, required=True)
@yes_option
@request_id_option
@if_revision_option("node")
@cluster_wide
@dry_run_option
def remove(node_ids: tuple[str, ...], yes: bool, if_revision: int, request_id: str, dry_run: bool) -> None:
    """Remove nodes from the cluster. Their agents must be stopped.

    The tasks on NODE_IDS are replaced, except that a task whose volume is on a removed node waits for that node. The
    command asks for confirmation if a node stores volumes or backups.

    A node is added again when its agent starts. To prevent this, run `cloudless identity revoke agent NODE_ID`.
    """
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.interaction.removal_effects import describe_node_removal
    from cloudless.cli.interaction.stranded_volumes import confirm_removal, warn_removed
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.nodes import remove_node
    from cloudless.client.operations.volumes.backup_locations import list_backups_on_node
    from cloudless.client.operations.volumes.volume_lookup import list_volumes_on_node

    validate_dry_run()
    _validate_write_options(node_ids, if_revision, request_id)
    with current().client() as client, defer_errors() as attempt:
        for node_id in node_ids:
            with attempt():
                if dry_run:
                    show_done(current(), "node", node_id, describe_node_removal(client, node_id))
                    continue
                volumes, backups = list_volumes_on_node(client, node_id), list_backups_on_node(client, node_id)
                if not yes:
                    confirm_removal(client, node_id, volumes, backups)
                remove_node(client, node_id, request_id=request_id, if_revision=if_revision)
                show_done(current(), "node", node_id, "removed")
                warn_removed(node_id, volumes, backups)


@node.command("label", cls=Command)
@click.argument("node_id", type=NODE)
@click.argument("changes", nargs=-1, required=True, metavar="KEY=VALUE|KEY-…")
@request_id_option
@if_revision_option("node")
def label(node_id: str, changes: tuple[str, ...], if_revision: int, request_id: str) -> None:
    """Set (KEY=VALUE) or remove (KEY-) labels of NODE_ID."""
    from cloudless.cli.options.selectors import parse_label_changes
    from cloudless.client.operations.nodes import label_node

    to_set, to_remove = parse_label_changes(changes)
    _update_all(
        (node_id,), if_revision, request_id, "labelled", partial(label_node, to_set=to_set, to_remove=to_remove)
    )


@node.command("taint", cls=Command)
@click.argument("node_id", type=NODE)
@click.argument("changes", nargs=-1, required=True, metavar="KEY=VALUE:EFFECT|KEY:EFFECT-|KEY-…")
@request_id_option
@if_revision_option("node")
@cluster_wide
def taint(node_id: str, changes: tuple[str, ...], if_revision: int, request_id: str) -> None:
    """Add or remove taints on NODE_ID.

    Use KEY=VALUE:EFFECT or KEY:EFFECT to add a taint. Use KEY:EFFECT- to remove a taint, or KEY- to remove it for all
    effects.

    EFFECT is NO_SCHEDULE, PREFER_NO_SCHEDULE or NO_EXECUTE. NO_EXECUTE also evicts running tasks that do not tolerate
    the taint.
    """
    from cloudless.cli.options.selectors import parse_taint_changes
    from cloudless.client.operations.nodes import taint_node

    to_set, to_remove = parse_taint_changes(changes)
    _update_all((node_id,), if_revision, request_id, "tainted", partial(taint_node, to_set=to_set, to_remove=to_remove))


def _update_all(node_ids: tuple[str, ...], if_revision: int, request_id: str, status: str, update: NodeUpdate) -> None:
    from cloudless.cli.interaction.batch_errors import defer_errors

    _validate_write_options(node_ids, if_revision, request_id)
    with current().client() as client, defer_errors() as attempt:
        _update_each(client, attempt, node_ids, status, partial(update, request_id=request_id, if_revision=if_revision))


def _update_each(
    client: Client,
    attempt: Attempt,
    node_ids: tuple[str, ...],
    status: str,
    update: Callable[[Client, str], UpdateNodeResponse],
    *,
    has_deadline: bool = False,
) -> dict[str, UpdateNodeResponse]:
    """Apply the same change to several nodes, one node at a time. Returns the responses of the successful updates,
    keyed by node ID.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.core.text.folder_names import describe_volume_name

    changed = {}
    for node_id in node_ids:
        with attempt():
            response = update(client, node_id)
            show_done(current(), "node", node_id, f"{status} (phase {response.node.phase})")
            for bound in response.bound_tasks:
                reason = f"its volume {describe_volume_name(bound.volume)} is stored on this node"
                if has_deadline:
                    message = (
                        f"{bound.task_id} will be stopped when the drain deadline expires and will not "
                        f"be rescheduled, because {reason}"
                    )
                else:
                    message = f"{bound.task_id} cannot be moved: {reason}"
                hint = f"run `cloudless volume move {qualified(bound.namespace, bound.volume)} --to NODE` to move both"
                click.echo(f"node/{node_id}: {message}; {hint}", err=True)
            changed[node_id] = response
    return changed


def _validate_write_options(node_ids: tuple[str, ...], if_revision: int, request_id: str) -> None:
    if len(node_ids) > 1 and (if_revision or request_id):
        raise click.UsageError("--if-revision and --request-id can be used only with a single node")
