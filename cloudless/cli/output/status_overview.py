"""Print the problems, projects, servers and coordinators on one screen, for `cloudless status`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from dataclasses import replace
from typing import TYPE_CHECKING, TypeVar

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.options.durations import format_duration
from cloudless.cli.output.cluster_status import describe_health, find_faulty_nodes, list_coordinators
from cloudless.cli.output.formats import show_list, show_table
from cloudless.cli.output.object_views import COORDINATORS, get_total_memory_mb
from cloudless.cli.output.problem_views import format_problems, format_unmatched_silences
from cloudless.cli.output.project_views import assess_health, build_project_listing
from cloudless.cli.output.wrapping import echo_aligned
from cloudless.core.text.quantities import format_size
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.usage_pb2 import NodeUsage

if TYPE_CHECKING:
    from cloudless.client.operations.cluster.overview import Inventory
    from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse
    from cloudless.rpc.v1.node_pb2 import Node

T = TypeVar("T")

_COORDINATOR_HEADINGS = ("COORDINATOR", "ROLE", "CONNECTED", "API", "UPTIME")


def show_overview(options: Options, status: GetStatusResponse, inventory: Inventory) -> None:
    """Print each section as soon as its data has arrived. A section that cannot be read becomes a warning."""
    _show_problems(status, _list_troubled_projects(status, inventory))
    _show_projects(options, status, inventory)
    _show_servers(options, status, inventory)
    _show_coordinators(options, status)


def _list_troubled_projects(status: GetStatusResponse, inventory: Inventory) -> list[str]:
    """A service's first crashes are not a problem yet, so a healthy cluster can have a failing project."""
    if status.health != "ok" or inventory.projects.exception():
        return []
    healths = {project.namespace: assess_health(project, status) for project in inventory.projects.result()}
    return [f"{name} is {health}" for name, health in healths.items() if health in ("failing", "degraded")]


def _show_problems(status: GetStatusResponse, troubled: Sequence[str] = ()) -> None:
    problems = list(format_problems(status.cluster_problems, omitted=status.cluster_problems_omitted))
    silences = list(format_unmatched_silences(status.silences))
    qualifier = f", but {', '.join(troubled)}" if troubled else _qualify_health(status)
    echo_aligned(f"Health: {describe_health(status)}{qualifier}")
    for lines in filter(None, (problems, silences)):
        click.echo()
        for line in lines:
            echo_aligned(line)


def _qualify_health(status: GetStatusResponse) -> str:
    if status.health == "unavailable":
        return f"; this is the last known state, from {format_duration(status.header.staleness_s)} ago"
    return "" if status.cluster_problems else ", no problems"


def _show_projects(options: Options, status: GetStatusResponse, inventory: Inventory) -> None:
    projects = _await_result(inventory.projects, "the projects")
    if projects is None:
        return
    click.echo()
    if projects:
        show_list(options, build_project_listing(status), projects)
    else:
        click.echo("No projects are deployed. To deploy one, run `cloudless up` in its directory.")


def _show_servers(options: Options, status: GetStatusResponse, inventory: Inventory) -> None:
    nodes = _await_result(inventory.nodes, "the servers")
    if nodes is None:
        return
    if not nodes:
        return click.echo("\nNo servers have joined. To add one, run `cloudless node add`.")
    response = _await_result(inventory.usage, "the memory and disk usage")
    usages = {usage.node_id: usage for usage in response.nodes} if response else {}
    rows = [(node.id, _describe_state(node, status), *_describe_usage(node, usages)) for node in nodes]
    click.echo()
    show_table(options, ("SERVER", "STATE", "MEMORY", "DISK"), rows)


def _describe_state(node: Node, status: GetStatusResponse) -> str:
    if status.health == "unavailable":
        return "unknown"
    return "faulty" if node.phase == "READY" and node.id in find_faulty_nodes(status) else node.phase.lower()


def _describe_usage(node: Node, usages: Mapping[str, NodeUsage]) -> tuple[str, str]:
    """Return the used share of the memory and of the disk."""
    usage = usages.get(node.id)
    if usage is None:
        return "-", "-"
    memory = _format_share(usage.usage.memory_bytes, get_total_memory_mb(node.info) << 20)
    disk = _format_share(usage.disk_total_bytes - usage.disk_free_bytes, usage.disk_total_bytes)
    return memory, disk


def _format_share(used_bytes: int, total_bytes: int) -> str:
    if used_bytes < 0 or total_bytes <= 0:
        return "-"
    if used_bytes > total_bytes:  # The node is configured to offer less than its host has.
        return f"{format_size(used_bytes)} used"
    return f"{used_bytes / total_bytes:.0%} of {format_size(total_bytes)}"


def _show_coordinators(options: Options, status: GetStatusResponse) -> None:
    coordinators = list_coordinators(status)
    leader_id = status.header.leader_id
    if not coordinators:
        return
    click.echo()
    if status.health == "unavailable" or not leader_id or not all(entry.linked for entry in coordinators):
        columns = [column for column in COORDINATORS.columns if column.heading in _COORDINATOR_HEADINGS]
        show_list(options, replace(COORDINATORS, columns=columns), coordinators)
    else:
        click.echo(f"Coordinators: {len(coordinators)} of {len(coordinators)} connected, and {leader_id} is the leader")


def _await_result(read: Future[T], subject: str) -> T | None:
    try:
        return read.result()
    except CloudlessError as error:
        click.echo(f"warning: cannot read {subject}: {error.message}", err=True)
        return None
