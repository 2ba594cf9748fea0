"""The dependencies that all of an agent's coordinator sessions share."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from random import Random

from cloudless.agent.config import AgentLimits
from cloudless.agent.coordinators.assignments import AssignmentGate, AssignmentHandler
from cloudless.agent.coordinators.fence_monitor import FenceMonitor
from cloudless.agent.coordinators.session_stream import Dial
from cloudless.agent.coordinators.task_start_guard import StartGuard
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.agent.state.registry_logins import RegistryLogins
from cloudless.agent.state.secrets import SecretStore
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import NodeInfo
from cloudless.ports import Clock
from cloudless.rpc.v1 import usage_pb2


@dataclass(frozen=True, slots=True)
class SessionDependencies:
    """The objects and callbacks that all of an agent's coordinator sessions share.

    - `info` returns the node's current information. Set `reports.changed` after changing it, so that it is sent.
    - `random` provides the backoff jitter and the order in which coordinators are dialed.
    - `measure` returns the node's resource usage. If it is None, usage requests are ignored.
    - `on_heard` is called for every message from a coordinator that is connected to etcd. Its argument is the time at
      which the agent sent the corresponding request, or 0 if the message is not a response.
    - `start_guard` is updated when a coordinator accepts or rejects this agent.
    - `on_reachability` receives the reason why coordinators cannot connect to this agent, or "" if they can.
    - `on_cordoned` receives whether the node is cordoned.
    - `secrets` lists the secrets to request, and `logins` stores registry credentials.
    - `network` applies the service map.
    - `fences` receives the messages that renew the lease for volume fences.
    """

    info: Callable[[], NodeInfo]
    limits: AgentLimits
    clock: Clock
    random: Random
    dial: Dial
    gate: AssignmentGate
    runner: AssignmentHandler
    reports: ReportBuffer
    on_round_trip: Callable[[float], None]
    on_refused: Callable[[str], None]
    on_resent: Callable[[int], None]
    on_heard: Callable[[float], None] = lambda asked_s: None
    measure: Callable[[], Awaitable[usage_pb2.NodeUsage]] | None = None
    start_guard: StartGuard = field(default_factory=StartGuard)
    on_reachability: Callable[[str], None] = lambda fault: None
    secrets: SecretStore | None = None
    on_cordoned: Callable[[bool], None] = lambda cordoned: None
    on_coordinator_time: Callable[[int], None] = lambda wall_ms: None
    logins: RegistryLogins | None = None
    network: ServiceNetwork | None = None
    fences: FenceMonitor | None = None
