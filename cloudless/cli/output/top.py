"""Show the resource usage of nodes and tasks for the `top` commands. Usage is shown next to the capacity or limit."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import Column, Listing, show_list
from cloudless.cli.output.object_views import get_total_memory_mb
from cloudless.cli.output.serialization import to_plain
from cloudless.core.model import Resources
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.text.quantities import format_cpu, format_mb, format_size
from cloudless.rpc.v1.objects_pb2 import NodeInfo
from cloudless.rpc.v1.usage_pb2 import DiskUsageItem, NodeUsage, ReadTaskUsageResponse, Usage

_MIB = 1024 * 1024
TaskEntry = ReadTaskUsageResponse.Entry


class NodeTop(NamedTuple):
    """The resource usage and capacity of a node."""

    used: NodeUsage
    capacity: Resources


def get_total_resources(info: NodeInfo) -> Resources:
    return Resources(cpu_millicores=info.capacity.cpu_millicores, memory_mb=get_total_memory_mb(info))


def _format_usage(used: int, total: int, formatter: Callable[[int], str]) -> str:
    """Format resource usage as `USED/TOTAL PERCENT`, for example `250m/4 6%` for 250 millicores out of 4 cores.

    Return `-` if the usage is unknown, and only the usage if there is no limit.
    """
    if used < 0:
        return "-"
    return f"{formatter(used)}/{formatter(total)} {100 * used / total:.0f}%" if total > 0 else formatter(used)


def _memory_mb(usage: Usage) -> int:
    return usage.memory_bytes // _MIB if usage.memory_bytes >= 0 else -1


def _format_disk(top: NodeTop) -> str:
    free, total = top.used.disk_free_bytes, top.used.disk_total_bytes
    return _format_usage((total - free) // _MIB, total // _MIB, format_mb) if total > 0 else "-"


NODE_TOP: Listing[NodeTop] = Listing(
    kind="node",
    name=lambda top: top.used.node_id,
    plain=lambda top: to_plain(top.used),
    columns=[
        Column("NODE", lambda top: top.used.node_id),
        Column(
            "CPU", lambda top: _format_usage(top.used.usage.cpu_millicores, top.capacity.cpu_millicores, format_cpu)
        ),
        Column("MEMORY", lambda top: _format_usage(_memory_mb(top.used.usage), top.capacity.memory_mb, format_mb)),
        Column("DISK", _format_disk),
    ],
)

TASK_TOP: Listing[TaskEntry] = Listing(
    kind="task",
    name=lambda entry: entry.task_id,
    plain=to_plain,
    columns=[
        Column("WORKLOAD", lambda entry: f"{entry.namespace}/{entry.workload}"),
        Column("SLOT", lambda entry: str(entry.slot)),
        Column("TASK", lambda entry: entry.task_id),
        Column("NODE", lambda entry: entry.node_id),
        Column("CPU", lambda entry: _format_usage(entry.usage.cpu_millicores, entry.cpu_limit_millicores, format_cpu)),
        Column("MEMORY", lambda entry: _format_usage(_memory_mb(entry.usage), entry.memory_limit_mb, format_mb)),
    ],
)


def show_usage(
    options: Options, listing: Listing[Any], items: Iterable[Any], unresponsive: Iterable[str], empty: str
) -> None:
    """Print resource usage entries in the given order, and list unresponsive nodes on stderr."""
    entries = list(items)
    if names := list(unresponsive):
        click.echo(f"no response from {len(names)} node(s): {', '.join(names[:10])}", err=True)
    show_list(options, listing, entries, empty=empty)


def show_task_usage(options: Options, namespace: str, workload: str) -> None:
    """Query and print the resource usage of the tasks in a workload or namespace."""
    from cloudless.client.operations.tasks.queries import read_task_usage

    with options.client() as client:
        response = read_task_usage(client, namespace, workload, read=options.read())
    tasks = sorted(response.tasks, key=lambda entry: -entry.usage.cpu_millicores)
    show_usage(options, TASK_TOP, tasks, response.silent_node_ids, "no tasks are running")


DISK_USAGE: Listing[DiskUsageItem] = Listing(
    kind="usage",
    name=lambda item: "/".join(filter(None, (item.location, item.kind, item.name))),
    plain=to_plain,
    columns=[
        Column("LOCATION", lambda item: item.location),
        Column("KIND", lambda item: item.kind),
        Column("NAME", lambda item: describe_volume_name(item.name) or "-"),
        Column("SIZE", lambda item: format_size(item.size_bytes) if item.size_bytes >= 0 else "unknown"),
        Column("TO FREE IT", lambda item: "  # ".join(filter(None, (item.remedy, item.caution)))),
    ],
)
