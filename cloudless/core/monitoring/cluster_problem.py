"""Cluster problems, which coordinators compute on demand and never store."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Evolving
from cloudless.core.monitoring.problem_actions import ProblemAction

CRITICAL = "critical"
"""An outage: requests to a route fail, a workload has no ready replica, or the cluster rejects changes."""
ERROR = "error"
"""Something is failing, but the cluster and the affected workloads still work."""
WARNING = "warning"
"""Something needs attention before it causes a failure."""
SEVERITIES = (CRITICAL, ERROR, WARNING)
IN_PROGRESS = "in-progress"
"""The reason of a problem that is an expected step of an operation. It is notified only if the step stalls."""
PLANNED = "planned"
"""The reason of a problem that a user has caused on purpose. It is not notified until its rule changes the reason."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterProblem(Evolving):
    """Something that is currently wrong in the cluster.

    - `id` has the form `KIND` or `KIND/SUBJECT`, and is the same on every coordinator.
    - `since_ms` is the time at which the problem started, or 0 if the cluster state does not record that time.
    - `message` names the affected object and the cause. `fix` lists the steps to take, with the safest step first.
    - `causes` lists the IDs of the problems that cause this problem. It is empty for a root cause.
    - `workloads` and `volumes` contain names of the form `NAMESPACE/NAME`.
    - `routes` contains URLs. `reason` is a stable code for the cause, if the kind can have several.
    - Rules do not set `group` and the fields after it. `core.monitoring.problem_groups` does.
    """

    id: str
    kind: str
    severity: str
    since_ms: int = 0
    message: str = ""
    fix: str = ""
    causes: tuple[str, ...] = ()
    coordinators: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()
    workloads: tuple[str, ...] = ()
    tasks: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    routes: tuple[str, ...] = ()
    reason: str = ""
    actions: tuple[ProblemAction, ...] = ()
    group: str = ""
    headline: str = ""
    group_severity: str = ""
    silenced_until_ms: int = 0
    silenced_by: str = ""
    silence_reason: str = ""

    @property
    def subject(self) -> str:
        """The name of the object that has the problem, or "" if the whole cluster has the problem."""
        return self.id.partition("/")[2]

    @property
    def namespace(self) -> str:
        """The namespace of the subject, or "" if the subject belongs to no namespace."""
        return self.subject.partition("/")[0] if "/" in self.subject else ""
