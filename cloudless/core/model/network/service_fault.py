"""Service faults, which are the failures of routes and ports that an agent reports in its node's network status."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Evolving

SERVICE_FAULTS_MAX = 64
FAULT_TASKS_MAX = 8

# The reasons that a proxy node reports for a route.
APPLICATION_ERROR = "application-error"
MISSING_CONTENT = "missing-content"
EMPTY_PAGE = "empty-page"
INCOMPLETE_PAGE = "incomplete-page"
UNDECODABLE_PAGE = "undecodable-page"
MISSING_ASSET = "missing-asset"
LOCAL_REDIRECT = "local-redirect"
REDIRECT_LOOP = "redirect-loop"
REFUSED = "connection-refused"
INVALID_RESPONSE = "invalid-response"
UNREACHABLE = "unreachable"
TIMEOUT = "timeout"
NO_READY_TASK = "no-ready-task"

# The reasons that a node reports for one of its own tasks.
PORT_STARTING = "starting"
PORT_NEVER_OPENED = "never-opened"
PORT_CLOSED = "closed"
PAUSED = "paused"
DISCONNECTED = "disconnected"
BACKUP_FREEZE = "backup-freeze"
"""Not a problem by itself, but it explains failing requests."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceFault(Evolving):
    """A lasting failure of a route, a port or a task. It has no counters, because every change is written to etcd.

    - `workload` has the form `NAMESPACE/NAME`.
    - `route` is the first host and path of a failing route, and `status` its HTTP status or 0. `partial` means that
      some of its requests succeed.
    - `port` is the name of a closed port, which `message` and `hint` explain.
    - `tasks` lists the failing tasks, if they are known.
    """

    workload: str
    reason: str
    since_ms: int = 0
    tasks: tuple[str, ...] = ()
    route: str = ""
    status: int = 0
    partial: bool = False
    port: str = ""
    message: str = ""
    hint: str = ""
