"""Determine whether the authentication service of a route can answer requests."""

from __future__ import annotations

from typing import NamedTuple

from cloudless.core.compose_labels import STOPPED_ANNOTATION
from cloudless.core.model import PortProtocol, WorkloadRecord
from cloudless.core.network.external_access.routes import HostPath, count_ready
from cloudless.core.network.map.service_map_entry_builder import derive_service
from cloudless.core.network.private_routes import find_auth_service, map_tcp_ports, parse_auth_address
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.discovered_ports import build_discovered


class AuthOutage(NamedTuple):
    """`workload` is None if the route's URL matches no service."""

    message: str
    hint: str
    workload: WorkloadRecord | None = None


def find_auth_outage(view: View, entry: HostPath) -> AuthOutage | None:
    auth, record = entry.route.forward_auth, entry.workload
    if auth is None or (owner := derive_service(view, record.namespace, record.name).service) is None:
        return None
    address = parse_auth_address(auth, record.namespace)
    candidates = (derive_service(view, *key).service for key in view.workloads if key[0] == address.namespace)
    if (service := find_auth_service(filter(None, candidates), owner, address)) is None:
        return AuthOutage(
            f"the authentication service {address.namespace}/{address.name} was not found",
            "deploy it or correct `forwardAuth.url`; a service in another project needs the name SERVICE.PROJECT and a "
            "shared network",
        )
    workload, name = view.workloads[service.namespace, service.name].record, f"{service.namespace}/{service.name}"
    declared = map_tcp_ports(service).get(address.port)
    if count_ready(view, workload, declared) if declared else _is_discovered(view, workload, address.port):
        return None
    if STOPPED_ANNOTATION in workload.annotations and not workload.spec.replicas:
        hint = f"run `cloudless compose -p {service.namespace} start {service.name}`"
        return AuthOutage(f"the authentication service {name} is stopped", hint, workload)
    return AuthOutage(
        f"the authentication service {name} has no ready task on port {address.port}",
        f"check the port in `forwardAuth.url`, and run `cloudless workload explain {name}`",
        workload,
    )


def _is_discovered(view: View, record: WorkloadRecord, number: int) -> bool:
    name = build_discovered(PortProtocol.TCP, number).name
    tasks = (view.tasks[task_id] for task_id in view.tasks_of(record.namespace, record.name))
    return any(task.active and task.observed and task.observed.ready and name in task.observed.ports for task in tasks)
