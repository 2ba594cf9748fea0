"""The parts of the simulated world that a process receives when it starts."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

from cloudless.agent.coordinators.addresses import Seeds
from cloudless.agent.state.secrets import SecretStore
from cloudless.coordinator.identity.certificate_issuer import Issuer
from tests.harness.sim.certificates import AgentCertificates, CoordinatorCertificates
from tests.harness.sim.clock import SimClock
from tests.harness.sim.connections.network import Network
from tests.harness.sim.connections.streams import Connection
from tests.harness.sim.etcd.membership import SimMembership
from tests.harness.sim.etcd.store import StoreHost
from tests.harness.sim.events import Tell
from tests.harness.sim.loop import Process, SimLoop
from tests.harness.sim.parts import CoordinatorParts
from tests.harness.sim.volumes import Agent

Connect = Callable[[Process, str, str], Connection]
"""Opens a stream of a process to `service` (third) at a coordinator's address (second)."""


@dataclass(frozen=True, slots=True)
class Surroundings:
    """The dependencies of a simulated process. `peers` holds the IDs of the initial coordinators.

    `address_of` returns a coordinator's address, and `build_seeds` creates an agent's seeds. `find_care` and
    `find_certificates` create a coordinator's membership and certificate components, and `find_agent_certificates`
    creates an agent's. `find_issuer` and `build_secret_store` provide the components that decrypt and store secrets.
    Each is None if the run does not test the feature. `on_removed` is called when a process exits because its member
    was removed. With `moving`, users move volumes.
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
    find_care: Callable[[CoordinatorParts], SimMembership | None]
    find_certificates: Callable[[CoordinatorParts], CoordinatorCertificates | None]
    find_agent_certificates: Callable[[Process, SimClock], AgentCertificates | None]
    find_issuer: Callable[[CoordinatorParts], Issuer | None]
    build_secret_store: Callable[[Any, Random, Callable[[], None]], SecretStore | None]
    on_removed: Callable[[CoordinatorParts], None]
    find_agent: Callable[[str], Agent | None]
    moving: bool = False
    has_schedules: bool = False
