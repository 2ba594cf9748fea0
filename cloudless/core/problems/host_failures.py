"""Attribute the problems of a host to its failed disk."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cloudless.core.cluster_problem import ClusterProblem
from cloudless.core.model import node_condition

_DISK_SYMPTOMS = frozenset(
    {node_condition.POOL_BROKEN, node_condition.RUNTIME_DOWN, node_condition.RUNTIME_HUNG, node_condition.DISK_PRESSURE}
    | {node_condition.PROXY_DOWN, node_condition.NAME_SERVER_DOWN, node_condition.SERVICE_MAP_STALE}
    | {"coordinator-down", "coordinator-unhealthy", "etcd-restarting", "node-unreachable", "standby-download-failed"}
    | {"proxy-fault", "name-server-fault", "nftables-fault"}
)


def link_disk_failures(problems: Sequence[ClusterProblem]) -> list[ClusterProblem]:
    disks = {problem.subject: problem for problem in problems if problem.kind == node_condition.DISK_FAILED}

    def link(problem: ClusterProblem) -> ClusterProblem:
        if problem.kind not in _DISK_SYMPTOMS or (disk := disks.get(problem.subject)) is None:
            return problem
        return replace(problem, causes=(disk.id,), fix=f"Repair the disk of {disk.subject}.", actions=())

    return list(map(link, problems))
