"""Build service map entries from the cluster state. This module also finds the entries to rebuild when a record
changes.

Data reported by agents ends up in the kernel of every node, so invalid hosts and ports are filtered out here.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from cloudless.core import keys
from cloudless.core.cluster.seeds.addresses import is_ip
from cloudless.core.cluster.seeds.common_ports import port_of
from cloudless.core.compose_labels import PENDING_START_ANNOTATION
from cloudless.core.keys import Kind
from cloudless.core.model import (
    PortProtocol,
    RolloutRecord,
    RolloutStrategy,
    ServicePort,
    SwitchKind,
    TaskState,
    VolumeRecord,
    WorkloadMode,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.model.network.encryption import OFF
from cloudless.core.model.node_condition import find_shutdown
from cloudless.core.model.service import NetworkNames
from cloudless.core.network.encryption.tunnel_plan import to_mapped
from cloudless.core.network.encryption.tunnel_status import get_tunnel
from cloudless.core.network.maintenance.lookup import map_maintenance
from cloudless.core.network.map.compose_defaults import find_project_name, resolve_names, resolve_traffic_before_ready
from cloudless.core.network.map.service_map_entries import (
    COORDINATORS,
    NODES,
    SERVICES,
    SETTINGS,
    STOPPING_TASKS,
    TASKS,
    MapEntry,
    service_key,
)
from cloudless.core.network.map.task_entries import (
    build_stopping_entry,
    build_task_entry,
    build_unready_task_entry,
    find_host,
)
from cloudless.core.network.map.task_ports import list_earlier_route_ports
from cloudless.core.network.private_routes import lock_for_old_agents
from cloudless.core.network.service_addresses import find_address, name_server_of
from cloudless.core.network.service_discovery.endpoints import is_serving
from cloudless.core.network.service_map import MappedNode, MappedPort, MappedService, ServiceMap
from cloudless.core.network.settings import encryption_of, is_proxy_node, network_of
from cloudless.core.tasks.discovered_ports import discovers_ports
from cloudless.core.volumes.standby_state import find_switch
from cloudless.core.volumes.writers import list_mounting_tasks

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import Task, View

_PREFIX_OF_KIND = {
    Kind.TASK_DESIRED: TASKS,
    Kind.TASK_OBSERVED: TASKS,
    Kind.WORKLOAD: SERVICES,
    Kind.ROLLOUT: SERVICES,
    Kind.SERVICE_ADDRESS: SERVICES,
    Kind.NODE_SPEC: NODES,
    Kind.NODE_INFO: NODES,
    Kind.NODE_STATUS: NODES,
}


def list_keys(view: View) -> Iterator[str]:
    """Yield the keys of all possible service map entries for the current cluster state."""
    yield from list_affected_keys(view, keys.NETWORK)
    yield from (service_key(*ref) for ref in view.workloads)
    yield from (TASKS + task_id for task_id in view.tasks)
    yield from (STOPPING_TASKS + task_id for task_id, task in view.tasks.items() if _is_stopping(view, task))
    for stored_key in view.quarantined:
        yield from list_affected_keys(view, stored_key)


def list_affected_keys(view: View, stored_key: str) -> tuple[str, ...]:
    """Return the keys of the map entries that depend on a stored record."""
    if stored_key == keys.NETWORK:
        return (SETTINGS, *(NODES + node_id for node_id in view.nodes))
    parsed = keys.parse(stored_key)
    # A volume records the host names of its replicas.
    if parsed is not None and parsed.kind in (Kind.VOLUME, Kind.MAINTENANCE):
        return tuple(service_key(*ref) for ref in view.workloads if ref[0] == parsed.parts[0])
    if parsed is None or parsed.kind not in _PREFIX_OF_KIND:
        return ()
    prefix, name = _PREFIX_OF_KIND[parsed.kind], "/".join(parsed.parts)
    if prefix == TASKS:
        return (TASKS + name, STOPPING_TASKS + name)
    return (prefix + name,)


def derive_entry(view: View, key: str, domain: str, coordinators: Mapping[str, str]) -> MapEntry:
    """Build the service map entry with the given key from the current cluster state.

    `coordinators` maps each coordinator ID to its address, or to "" if the address is unknown.
    """
    name = key.partition("/")[2]
    if key.startswith(TASKS):
        return _mark_if_unreadable(view, _derive_task(view, name), keys.task_desired(name), keys.task_observed(name))
    if key.startswith(STOPPING_TASKS):
        return _derive_stopping_task(view, name)
    if key.startswith(SERVICES):
        ref = name.split("/")
        stored = (keys.workload(*ref), keys.service_address(*ref), keys.maintenance(ref[0]))
        return _mark_if_unreadable(view, derive_service(view, *ref), *stored)
    if key.startswith(NODES):
        stored_node = (keys.node_spec(name), keys.node_info(name), keys.node_status(name))
        return _mark_if_unreadable(view, _derive_node(view, name), keys.NETWORK, *stored_node)
    if key.startswith(COORDINATORS):
        host = find_host(coordinators.get(name, "").rpartition(":")[0])
        return MapEntry(key=key, trusted=(host,) if host else (), unsure=name in coordinators and not host)
    return _mark_if_unreadable(view, _derive_settings(view, domain), keys.NETWORK)


def map_ports(spec: WorkloadSpec) -> tuple[MappedPort, ...]:
    """Return the ports that a workload's service exposes, with the port numbers at which each port is reachable.

    If two ports use the same number, `port` takes precedence over `containerPort`, and otherwise the first port wins.
    """
    service_ports = {port.name: ServicePort(name=port.name) for port in spec.ports}
    service_ports |= {port.name: port for port in spec.service.ports}
    owners: dict[tuple[PortProtocol, int], str] = {}
    for port, number in (
        *((port, service_ports[port.name].port) for port in spec.ports),
        *((port, port.container_port) for port in spec.ports),
        *((port, port.host_port) for port in spec.ports),
    ):
        owners.setdefault((port.protocol, number), port.name)
    return tuple(
        MappedPort(
            name=port.name,
            protocol=port.protocol,
            numbers=tuple(number for (_, number), owner in owners.items() if number and owner == port.name),
            published=service_ports[port.name].published,
            published_address=service_ports[port.name].bound_address,
        )
        for port in spec.ports
    )


def _mark_if_unreadable(view: View, entry: MapEntry, *stored_keys: str) -> MapEntry:
    unreadable = view.quarantined and any(key in view.quarantined for key in stored_keys)
    return replace(entry, unsure=True) if unreadable else entry


def _derive_settings(view: View, domain: str) -> MapEntry:
    network = network_of(view)
    name_server = name_server_of(network.service_range)
    settings = ServiceMap(
        domain=domain,
        service_range=network.service_range,
        name_server=name_server,
        trusted_proxies=network.trusted_proxies,
        proxy_protocol_from=network.proxy_protocol_from,
        encryption=network.encryption,
    )
    return MapEntry(key=SETTINGS, settings=settings, trusted=network.trusted_ranges)


def _derive_node(view: View, node_id: str) -> MapEntry:
    node = view.nodes.get(node_id)
    if node is None or node.info is None or not (host := find_host(node.info.address.rpartition(":")[0])):
        return MapEntry(key=NODES + node_id)
    proxy = keys.NETWORK not in view.quarantined and is_proxy_node(node, network_of(view))
    mapped = MappedNode(
        id=node_id, host=host, region=node.info.region, zone=node.info.zone, proxy=proxy, draining=node.spec.draining
    )
    if (tunnel := get_tunnel(node)).stage or encryption_of(view).state != OFF:
        offline = not node.reachable or node.info.restarting or find_shutdown(node.info.conditions) is not None
        tunnel = replace(tunnel, control_ports=tunnel.control_ports or (22, port_of(node.info.address)))
        mapped = replace(mapped, tunnel=to_mapped(tunnel), offline=offline, isolated=node.is_isolated)
    others = map(find_host, node.info.network.addresses if node.info.network else ())
    return MapEntry(key=NODES + node_id, node=mapped, trusted=tuple(filter(is_ip, others)), silent=not node.reachable)


def derive_service(view: View, namespace: str, name: str) -> MapEntry:
    workload = view.workloads.get((namespace, name))
    if workload is None or workload.record.deleted_at_ms:
        return MapEntry(key=service_key(namespace, name))
    record = workload.record
    trial = _find_unpromoted_rollout(view, record)
    return MapEntry(
        key=service_key(namespace, name),
        service=MappedService(
            namespace=namespace,
            name=name,
            address=find_address(view, namespace, name),
            aliases=record.spec.service.aliases,
            ports=map_ports(record.spec),
            routes=tuple(map(lock_for_old_agents, record.spec.service.routes)),
            open_ports=record.has_open_ports,
            discovers_ports=discovers_ports(record.spec),
            networks=record.spec.service.networks,
            shared_networks=record.spec.service.shared_networks,
            static_addresses=record.spec.service.static_addresses,
            drain_timeout_s=record.spec.service.drain_timeout_s,
            names=_add_hostnames(view, record, resolve_names(record)),
            compose_project=find_project_name(record),
            traffic_before_ready=resolve_traffic_before_ready(record),
            maintenance=map_maintenance(view, record),
            should_run=_should_run(record),
            dependencies=tuple(dependency.workload for dependency in record.spec.after),
        ),
        workload_uid=record.uid,
        generation=trial.stable_generation if trial else 0,
        trial_generation=trial.generation if trial else 0,
        declared_ports=record.spec.ports,
        prefers_old_tasks=record.spec.rollout.prefer_start_first,
        earlier_route_ports=tuple(list_earlier_route_ports(view, record)),
        is_failing_over=_is_failing_over(view, record),
    )


def _is_failing_over(view: View, record: WorkloadRecord) -> bool:
    volumes = (entry.record for ref, entry in view.entries_of(VolumeRecord).items() if ref[0] == record.namespace)
    leaving = (volume for volume in volumes if (switch := find_switch(volume)) and switch.kind is SwitchKind.FAILOVER)
    writers = (task for volume in leaving for task in list_mounting_tasks(view, [volume]))
    return any(task.desired.workload == record.name for task in writers)


def _should_run(record: WorkloadRecord) -> bool:
    has_replicas = record.spec.replicas > 0 or record.spec.mode is WorkloadMode.PER_NODE
    return record.spec.schedule is None and (has_replicas or PENDING_START_ANNOTATION in record.annotations)


def _add_hostnames(view: View, record: WorkloadRecord, names: NetworkNames) -> NetworkNames:
    """Make the recorded host names resolve on all nodes, because a program may advertise its name to clients."""
    hostnames = {
        hostname.lower()
        for (namespace, _), volume in view.entries_of(VolumeRecord).items()
        if namespace == record.namespace
        for replica, hostname in volume.record.hostnames.items()
        if replica.startswith(f"{record.name}/")
    }
    added = sorted(hostnames - {record.name, *names.containers})
    return replace(names, containers=(*names.containers, *added))


def _find_unpromoted_rollout(view: View, record: WorkloadRecord) -> RolloutRecord | None:
    """Return the workload's blue-green rollout if it has not been promoted yet.

    Canary rollouts are ignored, because canaries are meant to receive their share of traffic.
    """
    entry = view.entries_of(RolloutRecord).get((record.namespace, record.name))
    rollout = entry.record if entry and record.spec.rollout.strategy is RolloutStrategy.BLUE_GREEN else None
    return rollout if rollout is not None and rollout.workload_uid == record.uid and not rollout.promoted else None


def _derive_task(view: View, task_id: str) -> MapEntry:
    task = view.tasks.get(task_id)
    # A task stops being an endpoint as soon as its restart is requested. The agent waits for that change before it
    # sends the stop signal.
    if (
        task is None
        or task.observed is None
        or not task.active
        or task.observed.state is not TaskState.RUNNING
        or task.desired.restart_attempt == task.observed.attempt > 0
    ):
        return MapEntry(key=TASKS + task_id)
    build_entry = build_task_entry if is_serving(task) else build_unready_task_entry
    return build_entry(task.desired, task.observed.host, task.observed.ports)


def _derive_stopping_task(view: View, task_id: str) -> MapEntry:
    task = view.tasks.get(task_id)
    if task is None or task.observed is None or not task.observed.ports or not _is_stopping(view, task):
        return MapEntry(key=STOPPING_TASKS + task_id)
    is_running = task.observed.state in (TaskState.RUNNING, TaskState.STOPPING)
    is_planned = is_running and not task.desired.given_up and (task.observed.ready or _is_interrupted(view, task))
    return build_stopping_entry(task.desired, task.observed.host, task.observed.ports, is_planned=is_planned)


def _is_stopping(view: View, task: Task) -> bool:
    return not task.ended and (not task.wanted or _is_interrupted(view, task))


def _is_interrupted(view: View, task: Task) -> bool:
    """Return whether the running attempt is ending because of a requested restart or a shutdown of its host."""
    observed = task.observed
    if observed is None or observed.state not in (TaskState.RUNNING, TaskState.STOPPING):
        return False
    if task.desired.restart_attempt == observed.attempt > 0:
        return True
    node = None if observed.ready else view.nodes.get(task.desired.node_id)
    return node is not None and node.info is not None and find_shutdown(node.info.conditions) is not None
