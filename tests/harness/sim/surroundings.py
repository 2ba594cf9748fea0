"""What the life of a process finds when it begins: the parts of the world that it is given."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

from cloudless.agent.coordinators.addresses import Seeds
from cloudless.agent.state.secrets import SecretStore
from cloudless.coordinator.identity.issuer import Issuer
from tests.harness.sim.certificates import AgentCertificates, CoordinatorCertificates
from tests.harness.sim.clock import SimClock
from tests.harness.sim.connections.network import Network
from tests.harness.sim.connections.streams import Connection
from tests.harness.sim.etcd.member_care import MemberCare
from tests.harness.sim.etcd.store import StoreHost
from tests.harness.sim.happenings import Tell
from tests.harness.sim.loop import Process, SimLoop
from tests.harness.sim.parts import CoordinatorParts
from tests.harness.sim.volumes import Agent

Connect = Callable[[Process, str, str], Connection]
"""Opens a stream of a process to `service` (third) at a coordinator's address (second)."""


@dataclass(frozen=True, slots=True)
class Surroundings:
    """`peers` are the ids of the coordinators that begin.

    `address_of` a coordinator's id is where it can be dialled, `build_seeds` makes an agent's seeds. `find_care` and
    `find_certificates` make what cares for a coordinator's member and certificates, `find_agent_certificates` the same
    for an agent; `find_issuer` and `build_secret_store` what opens and keeps secrets; None where these are no subject.
    `on_removed` is told of a life that ended because its member was removed. `moving`: people move volumes.
    """

    loop: SimLoop
    network: Network
    host: StoreHost
    tell: Tell
    connect: Connect
    peers: frozenset[str]
    node_timeout_s: float
    heartbeat_period_s: float
    lease_ttl_s: int
    feature_level: str
    address_of: Callable[[str], str]
    build_seeds: Callable[[], Seeds]
    find_care: Callable[[CoordinatorParts], MemberCare | None]
    find_certificates: Callable[[CoordinatorParts], CoordinatorCertificates | None]
    find_agent_certificates: Callable[[Process, SimClock], AgentCertificates | None]
    find_issuer: Callable[[CoordinatorParts], Issuer | None]
    build_secret_store: Callable[[Any, Random, Callable[[], None]], SecretStore | None]
    on_removed: Callable[[CoordinatorParts], None]
    find_agent: Callable[[str], Agent | None]
    moving: bool = False
