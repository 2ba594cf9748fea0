"""What the sessions of an agent are given to work with."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from random import Random

from cloudless.agent.config import AgentLimits
from cloudless.agent.coordinators.assignments import Gate, TaskFollower
from cloudless.agent.coordinators.hold import StartHold
from cloudless.agent.coordinators.stream import Dial
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.agent.state.registry_logins import RegistryLogins
from cloudless.agent.state.secrets import SecretStore
from cloudless.agent.tasks.reports import ReportBook
from cloudless.core.model import NodeInfo
from cloudless.ports import Clock
from cloudless.rpc.v1 import usage_pb2


@dataclass(frozen=True, slots=True)
class SessionParts:
    """What every session of an agent shares. `random` draws pauses and the order of coordinators.

    `measure` returns what the node uses (None: questions for it go unanswered).
    `info` returns the facts of now; whoever changes them sets `reports.changed`, so that they are told. `on_heard` is
    called with every word of a coordinator that serves us, not of one that is cut off from its store: when we had asked
    for it, 0 if it answers nothing. `hold` is told what coordinators think of this agent, `on_reach` why they
    cannot connect to it, "" if they can, and `on_cordoned` whether its node gets no new tasks. `secrets` says what to
    ask for, and `logins` are told what images are fetched with. `network` follows the service map.
    """

    info: Callable[[], NodeInfo]
    limits: AgentLimits
    clock: Clock
    random: Random
    dial: Dial
    gate: Gate
    runner: TaskFollower
    reports: ReportBook
    on_round_trip: Callable[[float], None]
    on_refused: Callable[[str], None]
    on_resent: Callable[[int], None]
    on_heard: Callable[[float], None] = lambda asked_s: None
    measure: Callable[[], Awaitable[usage_pb2.NodeUsage]] | None = None
    hold: StartHold = field(default_factory=StartHold)
    on_reach: Callable[[str], None] = lambda fault: None
    secrets: SecretStore | None = None
    on_cordoned: Callable[[bool], None] = lambda cordoned: None
    logins: RegistryLogins | None = None
    network: ServiceNetwork | None = None
