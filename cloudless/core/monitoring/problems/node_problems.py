"""Derive the problems of a node from its reachability, its conditions and its network status."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from cloudless.core.cluster.seeds.host_address import ADDRESS_HINT
from cloudless.core.model import NodeCondition, NodeInfo, NodeNetwork
from cloudless.core.model.node_condition import (
    ADDRESS_CHANGED,
    CERTIFICATE_EXPIRING,
    NAME_SERVER_DOWN,
    POOL_BROKEN,
    PRESSURES,
    PROXY_DOWN,
    RUNTIME_FAILURES,
    SERVICE_MAP_STALE,
    SHUTTING_DOWN,
)
from cloudless.core.model.storage.standby_download import redact_download_failure
from cloudless.core.monitoring.cluster_problem import ERROR, WARNING, ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.node_contents import NodeContents
from cloudless.core.network.external_access.firewall_report import describe_cluster_access, list_cluster_commands
from cloudless.core.network.external_access.node_network_status import redact_faults
from cloudless.core.state.cluster_view import Node
from cloudless.core.tasks.node_features import BE_REACHED, START

_BLOCKING_CONDITIONS = RUNTIME_FAILURES | PRESSURES | {SHUTTING_DOWN}
_BLOCKING_KINDS = _BLOCKING_CONDITIONS | {"node-offline", "node-cannot-start-tasks"}
_NON_BLOCKING_ERRORS = frozenset({ADDRESS_CHANGED, CERTIFICATE_EXPIRING, SERVICE_MAP_STALE})
"""Errors that agents flag as warnings, so that they do not affect scheduling."""
_READ_AGENT_LOG = "Fix the reported error. For details, run `journalctl -u cloudless-agent` on node {node}."


def find_node_problems(
    node: Node, get_contents: Callable[[str], NodeContents], *, restricted: bool = False
) -> Iterator[ClusterProblem]:
    """Yield the problems of a node. `get_contents` is called only if the node has a problem that affects its tasks.

    `restricted` means that the caller is restricted to namespaces.
    """
    if node.info is None or node.status is None:
        yield build_problem(
            "node-enrolling",
            node.id,
            f"node {node.id} is registered, but its agent has not sent a heartbeat yet",
            f"Start the agent on node {node.id}, and check that the agent can reach the coordinators.",
            since_ms=node.info.enrolled_at_ms if node.info else 0,
            nodes=[node.id],
        )
    elif not node.reachable:
        yield _report_offline(node.info, node.status.since_ms, get_contents(node.id))
    else:
        for condition in {condition.kind: condition for condition in node.info.conditions}.values():
            contents = NodeContents() if condition.warning else get_contents(node.id)
            visible = redact_download_failure(condition) if restricted else condition
            yield _report_condition(node, visible, contents)
        yield from _find_missing_features(node.info)
        if (network := node.info.network) is not None:
            yield from _find_network_faults(node.info, redact_faults(network) if restricted else network)


def blocks_tasks(problem: ClusterProblem) -> bool:
    """Return whether a node's problem prevents tasks from starting or running on the node."""
    return problem.kind in _BLOCKING_KINDS and problem.severity != WARNING


def _list_affected(node_id: str, contents: NodeContents) -> dict[str, Any]:
    return {
        "nodes": [node_id],
        "workloads": [f"{task.namespace}/{task.workload}" for task in contents.tasks],
        "tasks": [task.id for task in contents.tasks],
        "volumes": list(contents.volumes),
    }


def _report_offline(info: NodeInfo, since_ms: int, contents: NodeContents) -> ClusterProblem:
    """Report an offline node. Its conditions may be outdated, but they often explain why the node went offline."""
    last_report = "; ".join(condition.message for condition in info.conditions if not condition.warning)
    message = f"node {info.id} is offline" + (f" (last report: {last_report})" if last_report else "")
    if contents.has_routes and info.network and (info.network.http_port or info.network.https_port):
        message += f", so visitors whose DNS points to {info.id} cannot reach any site"
    return build_problem(
        "node-offline",
        info.id,
        message,
        "Start the host and its agent, and check its network. If the agent does not start, for example because its "
        "data disk is not mounted, `journalctl -u cloudless-agent` shows why. "
        f"{ADDRESS_HINT}. {contents.describe_recovery(info.id)}",
        severity=ERROR,
        since_ms=since_ms,
        actions=contents.list_recovery_actions(),
        causes=(),
        **_list_affected(info.id, contents),
    )


def _report_condition(node: Node, condition: NodeCondition, contents: NodeContents) -> ClusterProblem:
    node_id, takeover = node.id, []
    if condition.kind in RUNTIME_FAILURES or condition.kind == POOL_BROKEN:
        takeover = list(contents.describe_takeover(node_id, is_data_readable=node.pool_failure is None))
    return build_problem(
        condition.kind,
        node_id,
        f"node {node_id}: {condition.message or condition.kind}",
        " ".join((*takeover, condition.fix or _READ_AGENT_LOG.format(node=node_id))),
        severity=WARNING if condition.warning and condition.kind not in _NON_BLOCKING_ERRORS else ERROR,
        since_ms=condition.since_ms,
        causes=(),
        **_list_affected(node_id, contents),
    )


def _find_missing_features(info: NodeInfo) -> Iterator[ClusterProblem]:
    is_explained = any(c.kind in _BLOCKING_CONDITIONS and not c.warning for c in info.conditions)
    if START in info.unable and not info.restarting and not is_explained:
        yield build_problem(
            "node-cannot-start-tasks",
            info.id,
            f"node {info.id} cannot start containers: {info.unable[START]}",
            _READ_AGENT_LOG.format(node=info.id),
            nodes=[info.id],
        )
    if BE_REACHED in info.unable:
        yield build_problem(
            "node-unreachable",
            info.id,
            f"coordinators cannot connect to node {info.id}: {info.unable[BE_REACHED]}",
            "Open the agent's port, or set CLOUDLESS_ADVERTISE_ADDR on the agent to an address that the coordinators "
            "can reach.",
            nodes=[info.id],
        )


def _find_network_faults(info: NodeInfo, network: NodeNetwork) -> Iterator[ClusterProblem]:
    """Yield the faults in a node's network status, except those that the node also reports as conditions.

    A node in plain mode has no nftables rules and no name server by design, so their absence is not a fault.
    """
    conditions = {condition.kind for condition in info.conditions}
    faults = (
        ("nftables-fault", "service addresses are not working correctly", not network.plain and network.kernel_fault),
        (
            "name-server-fault",
            "service names cannot be resolved",
            not network.plain and NAME_SERVER_DOWN not in conditions and network.names_fault,
        ),
        ("proxy-fault", "the proxy is not serving routes", PROXY_DOWN not in conditions and network.proxy_fault),
        (
            "port-unpublished",
            "a published port is unavailable",
            "; ".join(f"{port}: {error}" for port, error in sorted(network.port_faults.items())),
        ),
    )
    for kind, summary, fault in faults:
        if fault:
            message = f"{summary} on node {info.id}: {fault}"
            severity = WARNING if network.plain and kind == "port-unpublished" else ERROR
            fix = _READ_AGENT_LOG.format(node=info.id)
            yield build_problem(kind, info.id, message, fix, severity=severity, nodes=[info.id])
    if commands := list_cluster_commands(network):
        yield build_problem(
            "firewall-blocks",
            info.id,
            f"the firewall of node {info.id} blocks ports that cloudless needs",
            f"Run `{' && '.join(commands)}` as root on that host; {describe_cluster_access(network)}.",
            nodes=[info.id],
        )
