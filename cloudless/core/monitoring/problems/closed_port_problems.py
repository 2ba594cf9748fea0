"""Report each service that has ports which a host firewall blocks."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.catalog import NAMES_SHOWN_MAX, build_problem
from cloudless.core.network.external_access.closed_ports import (
    ClosedGatewayPort,
    ClosedPort,
    list_closed_gateway_ports,
    list_closed_host_ports,
    list_closed_published_ports,
)
from cloudless.core.network.external_access.node_network_status import list_nodes
from cloudless.core.state.cluster_view import View


def find_closed_port_problems(view: View, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    if not any(node.info and node.info.network and node.info.network.firewall_cures for node in view.nodes.values()):
        return
    nodes = list_nodes(view, restricted=True)
    for ref in sorted(view.workloads):
        record = view.workloads[ref].record
        uses_ports = record.spec.ports or record.spec.container.extra_hosts
        if record.deleted_at_ms or not uses_ports or not may_see(record.namespace):
            continue
        tasks = (view.tasks[task_id] for task_id in view.tasks_of(*ref))
        task_nodes = {task.desired.node_id for task in tasks if task.active}
        closed: list[ClosedPort | ClosedGatewayPort] = [
            *list_closed_published_ports(record, nodes),
            *list_closed_host_ports(record, nodes, task_nodes),
            *list_closed_gateway_ports(record, nodes),
        ]
        if closed:
            yield _report_service(closed)


def _report_service(closed: Sequence[ClosedPort | ClosedGatewayPort]) -> ClusterProblem:
    shown = closed[:NAMES_SHOWN_MAX]
    message = "; ".join(port.describe() for port in shown)
    if omitted := len(closed) - len(shown):
        message += f" (and {omitted} more)"
    return build_problem(
        "service-port-closed",
        closed[0].service,
        message,
        " ".join(port.describe_fix() for port in shown),
        nodes=[node_id for port in closed for node_id in port.node_ids],
        workloads=[closed[0].service],
    )
