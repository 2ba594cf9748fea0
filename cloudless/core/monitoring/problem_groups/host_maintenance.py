"""Silence the expected effects of planned work on a host.

The silence `maintenance/HOST` is created before any problem exists. It never covers an outage.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cloudless.core.model import Silence
from cloudless.core.model.node_condition import (
    DISK_FAILED,
    NAME_SERVER_DOWN,
    PROXY_DOWN,
    RUNTIME_FAILURES,
    SHUTTING_DOWN,
)
from cloudless.core.monitoring.cluster_problem import ERROR, ClusterProblem
from cloudless.core.monitoring.problem_groups.faults import key_of
from cloudless.core.standbys.standby_status import list_standby_statuses
from cloudless.core.state.cluster_view import View

MAINTENANCE_PREFIX = "maintenance/"
_HOST_KINDS = (
    RUNTIME_FAILURES - {DISK_FAILED}
    | {SHUTTING_DOWN, PROXY_DOWN, NAME_SERVER_DOWN, "node-offline", "node-unreachable", "node-cannot-start-tasks"}
    | {"coordinator-down", "coordinator-unhealthy", "reboot-unfinished"}
)
_NEW_STANDBY = "volume-standby-incomplete"
_STANDBY_KINDS = frozenset({"volume-standby-broken", "volume-standby-lagging", "volume-failover-suspended"})


def build_host_maintenance_silence(host: str) -> Silence:
    return Silence(problem_id=MAINTENANCE_PREFIX + host, fault=MAINTENANCE_PREFIX + host, severity=ERROR)


def match_expected_faults(
    view: View, problems: Sequence[ClusterProblem], by_fault: Mapping[str, Silence], now_ms: int
) -> dict[str, Silence]:
    """Map the key of each fault that the maintenance of a host explains to the silence of that host."""
    return {
        key_of(problem): silence
        for fault, silence in by_fault.items()
        if fault.startswith(MAINTENANCE_PREFIX)
        for problem in _select_expected(view, problems, fault.removeprefix(MAINTENANCE_PREFIX), now_ms)
    }


def _select_expected(view: View, problems: Sequence[ClusterProblem], host: str, now_ms: int) -> list[ClusterProblem]:
    # A new standby can be on any node, and does not record which standby it replaces.
    expected = [p for p in problems if (p.kind in _HOST_KINDS and p.subject == host) or p.kind == _NEW_STANDBY]
    if standby_problems := [problem for problem in problems if problem.kind in _STANDBY_KINDS]:
        subjects = {s.subject for s in list_standby_statuses(view, now_ms) if host in (s.node_id, s.group.node_id)}
        expected += (problem for problem in standby_problems if problem.subject in subjects)
    return expected
