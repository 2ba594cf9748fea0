"""Build the service map entry of a task. Coordinators use this for all tasks, and agents for their own.

Data reported by agents ends up in the kernel of every node, so invalid hosts and ports are filtered out here.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
from dataclasses import replace
from ipaddress import ip_address

from cloudless.core.cluster.seeds.addresses import PORT_MAX, is_ip, parse_host
from cloudless.core.model import TaskDesired
from cloudless.core.network.map.planned_gaps import is_stateful_server
from cloudless.core.network.map.service_map_entries import STOPPING_TASKS, TASKS, MapEntry, service_key
from cloudless.core.network.service_map import MappedTask
from cloudless.core.tasks.discovered_ports import discovers_ports, list_discovered


def build_task_entry(desired: TaskDesired, host: str, ports: Mapping[str, int]) -> MapEntry:
    """Return the map entry for a ready task, using the host and ports that its agent reported."""
    if desired.run or not (host := find_host(host)):
        return MapEntry(key=TASKS + desired.id)
    known = (*desired.spec.ports, *(list_discovered(ports) if discovers_ports(desired.spec) else ()))
    numbers = {port.name: ports[port.name] for port in known if 0 < ports.get(port.name, 0) <= PORT_MAX}
    return MapEntry(
        key=TASKS + desired.id,
        task=MappedTask(id=desired.id, node_id=desired.node_id, host=host, ports=numbers),
        service_key=service_key(desired.namespace, desired.workload),
        workload_uid=desired.workload_uid,
        generation=desired.task_generation,
        declared_ports=desired.spec.ports,
        replica=desired.slot + 1,
        created_at_ms=desired.created_at_ms,
    )


def build_unready_task_entry(desired: TaskDesired, host: str, ports: Mapping[str, int]) -> MapEntry:
    """Return the map entry for a running task that is not ready. Only a task with a readiness probe is listed."""
    if desired.spec.readiness_probe is None:
        return MapEntry(key=TASKS + desired.id)
    entry = build_task_entry(desired, host, ports)
    return replace(entry, task=None, unready_task=entry.task)


def build_stopping_entry(desired: TaskDesired, host: str, ports: Mapping[str, int], *, is_planned: bool) -> MapEntry:
    """Return the map entry for a task that was asked to stop or to restart, and may still have connections."""
    entry = build_task_entry(desired, host, ports)
    starts_gap = is_planned and entry.task is not None and is_stateful_server(desired, ports)
    return replace(entry, key=STOPPING_TASKS + desired.id, task=None, stopping=entry.task, starts_gap=starts_gap)


@functools.lru_cache(maxsize=16_384)  # all tasks on a node have the same host
def find_host(text: str) -> str:
    """Normalize a host name or IP address and remove any IPv6 brackets. Return "" if `text` is not a valid host."""
    try:
        host = text if is_ip(text) else parse_host(text)
    except ValueError:
        return ""
    if not is_ip(host):
        return host
    address = ip_address(host)
    # An IPv6 zone (`%eth0`) can be arbitrary text and is meaningless on another machine.
    return "" if address.is_unspecified or address.is_multicast or "%" in host else str(address)
