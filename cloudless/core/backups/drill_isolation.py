"""Isolate the tasks of a cluster that was restored for a drill, because they run with production secrets.

Agents receive every task with `internalOnly`, and start such a task only after its firewall rules are installed.
Workloads that can bypass those rules are not scheduled. The stored workloads are unchanged.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TypeVar

from cloudless.core.model import ExecutorKind, TaskSpec, WorkloadSpec
from cloudless.core.state.cluster_view import View

Spec = TypeVar("Spec", TaskSpec, WorkloadSpec)
_BYPASSING_CAPABILITIES = frozenset({"ALL", "NET_ADMIN", "SYS_ADMIN", "SYS_MODULE"})
_SOCKET_DIRECTORIES = ("", "/run", "/var", "/var/run")


def is_drill(view: View) -> bool:
    return view.cluster is not None and view.cluster.drill


def isolate_task(spec: Spec) -> Spec:
    """Block a task's outbound access. A sidecar without a network of its own follows the rules of its owner."""
    if spec.container.no_network or spec.container.sidecar_of.shares_network:
        return spec
    return replace(spec, container=replace(spec.container, internal_only=True))


def find_isolation_obstacle(spec: WorkloadSpec) -> str:
    """Return why a workload's outbound access cannot be blocked, or ""."""
    security = spec.security_context
    if spec.executor is not ExecutorKind.DOCKER:
        return "it is not a container"
    if spec.container.host_network:
        return "it uses the host's network"
    if security.privileged or not _BYPASSING_CAPABILITIES.isdisjoint(security.add_capabilities):
        return "it has the privileges to change its network"
    paths = (volume.host_path.rstrip("/") for volume in spec.volumes if volume.host_path)
    if any(path.endswith("/docker.sock") or path in _SOCKET_DIRECTORIES for path in paths):
        return "it has access to the Docker socket"
    return ""
