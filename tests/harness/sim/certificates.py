"""Certificates in the simulated world: what everybody proves itself by, put together as production does.

Real keys, real signatures, production's issuer, keeper of the own identity, guard, enrolment, renewal and rotation;
lifetimes of seconds instead of a day. Disks are simulated, and so is the way to IdentityService (`Ask`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec

from cloudless.adapters.pki.ca_pinning import find_pinned
from cloudless.adapters.pki.certificate import read_certificates, to_pem
from cloudless.adapters.pki.cluster_key_store import KeyMaterial, Vault
from cloudless.adapters.pki.credentials import Credentials
from cloudless.adapters.pki.csr import new_key
from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.adapters.pki.enrollment import CertificateRenewer, FindAddresses, HandoverCallback, enroll_with_retries
from cloudless.adapters.pki.etcd_files import EtcdFiles, EtcdFilesResult
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.coordinator.api.identity.enrollment import EnrollmentHandlers
from cloudless.coordinator.api.identity.handlers import IdentityAdmin
from cloudless.coordinator.controllers.certificate_authorities import CertificateController
from cloudless.coordinator.identity.audit import Auditor
from cloudless.coordinator.identity.authorizer import Authorizer
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.identity.certificates import CertificateRenewer as OwnIdentity
from cloudless.core.identity.certificate_renewal import Freshness
from cloudless.core.identity.identity_uri import Identity
from cloudless.core.model import AuthorityRecord, Role
from cloudless.core.state import View
from cloudless.errors import CloudlessError, WrongAuthority
from cloudless.ports import Clock
from cloudless.rpc import codec
from cloudless.rpc.v1 import identity_pb2 as pb
from tests.harness.sim.events import Renewed, Tell
from tests.harness.sim.parts import CoordinatorParts

NEVER_MS = 1 << 62
LOOK_PERIOD_S = 0.5


FindSeeds = Callable[[], Sequence[str]]
"""Returns where coordinators are."""


@dataclass(slots=True)
class IdentityDisk:
    """What a host keeps of its identity. `token` is the join token it was given, `useless` if that leads nowhere."""

    token: str = ""
    useless: bool = False
    held: Credentials | None = None
    next_key: ec.EllipticCurvePrivateKey | None = None
    holdings: KeyMaterial | None = None


class MemoryIdentityDir(IdentityDir):
    """An identity directory on a simulated disk."""

    def __init__(self, disk: IdentityDisk) -> None:
        super().__init__(Path("/nowhere"))
        self._disk = disk

    def load(self) -> Credentials | None:
        return self._disk.held

    def prepare_key(self) -> ec.EllipticCurvePrivateKey:
        if self._disk.next_key is None:
            self._disk.next_key = new_key()
        return self._disk.next_key

    def store(self, credentials: Credentials) -> None:
        self._disk.held = credentials
        self._disk.next_key = None

    def clear(self) -> None:
        self._disk.held = self._disk.next_key = None


class MemoryVault(Vault):
    """A vault on a simulated disk."""

    def __init__(self, disk: IdentityDisk) -> None:
        super().__init__(Path("/nowhere"))
        self._disk = disk

    def load(self) -> KeyMaterial | None:
        return self._disk.holdings

    def save(self, holdings: KeyMaterial) -> None:
        self._disk.holdings = holdings


class _NoEtcdFiles(EtcdFiles):
    """etcd's own connections are not simulated one by one, so nothing is signed for them."""

    def write(self, *_: Any) -> EtcdFilesResult:
        return EtcdFilesResult(NEVER_MS, False)


async def enrol_until_let_in(
    directory: IdentityDir,
    disk: IdentityDisk,
    name: str,
    role: Role,
    find_addresses: FindAddresses,
    asking: Asking,
    clock: Clock,
    take: HandoverCallback = lambda handover, identity: None,
) -> Credentials:
    """Enrol; where the token is of a CA that was replaced meanwhile, wait until an operator brings another."""
    while True:
        token = disk.token
        try:
            return await enroll_with_retries(
                directory, token, name, role, find_addresses, asking, clock, take, asking.fetch_root
            )
        except WrongAuthority:
            disk.useless = True
            while disk.token == token:
                await clock.sleep(LOOK_PERIOD_S)


async def _at_once(work: Callable[..., Any], *args: Any) -> Any:
    await asyncio.sleep(0)
    return work(*args)


class Asking:
    """How one host calls IdentityService (`joining.Ask`), and sees the chain of a coordinator it does not trust."""

    def __init__(self, call: Callable[..., Any], find_chain: Callable[[str], Any]) -> None:
        self._call = call
        self._find_chain = find_chain

    async def __call__(
        self,
        address: str,
        method: str,
        request: Any,
        response_type: type[Any],
        roots_pem: bytes,
        client_identity: Credentials | None,
    ) -> Any:
        return await self._call(address, method, request, roots_pem, client_identity)

    async def fetch_root(self, address: str, pin: str) -> str:
        """Return the CA with `pin` from the chain that is shown. Raises WrongAuthority, Unavailable."""
        root = find_pinned(read_certificates(await self._find_chain(address)), pin)
        if root is None:
            raise WrongAuthority(f"{address} is not of the cluster the token is for")
        return to_pem([root])


class CoordinatorCertificates:
    """The certificate components of one coordinator, wired together as in production."""

    def __init__(
        self, life: CoordinatorParts, disk: IdentityDisk, asking: Asking, find_seeds: FindSeeds, tell: Tell
    ) -> None:
        self._life = life
        self._disk = disk
        self._asking = asking
        self._tell = tell
        self._find_seeds = find_seeds
        self.ready = False

    async def obtain(self) -> None:
        """Come by what to sign with, by a token if need be, and put the parts together."""
        life, vault = self._life, MemoryVault(self._disk)
        directory = MemoryIdentityDir(self._disk)

        def take(handover: pb.Handover, identity: Identity) -> None:
            records = tuple(codec.from_message(one, AuthorityRecord) for one in handover.authorities)
            vault.save(KeyMaterial(identity.cluster_id, ClusterKey(bytes(handover.cluster_key)), records))

        async def find_addresses() -> Sequence[str]:
            return self._find_seeds()

        if vault.load() is None:
            await enrol_until_let_in(
                directory, self._disk, life.id, Role.COORDINATOR, find_addresses, self._asking, life.clock, take
            )
        self.issuer = Issuer(vault, life.replica.machine, life.clock, _at_once)
        self.auditor = Auditor(life.id, life.committer, life.leases.events, life.clock, life.ids)
        self.own = OwnIdentity(
            life.id, directory, _NoEtcdFiles(Path("/nowhere")), lambda: [], life.clock, on_change=self._on_change
        )
        self._before = self.own.sign(self.issuer.get_holdings())
        self.guard = Authorizer(self._find_view, lambda: self.issuer.cluster_id, on_denied=self.auditor.record_denial)
        self.services = (
            EnrollmentHandlers(life.access, self.issuer, self.auditor),
            IdentityAdmin(life.access, self.issuer),
        )
        life.replica.listen(self.issuer.on_applied)
        life.replica.listen(self.own.on_applied)
        self.ready = True

    @property
    def credentials(self) -> Credentials:
        return self.own.credentials

    def _find_view(self) -> View | None:
        return self._life.replica.machine if self._life.replica.loaded.is_set() else None

    def _on_change(self, made: Credentials) -> None:
        self._tell(Renewed(self._life.id, self._before, made, self._life.clock.wall_ms()))
        self._before = made

    def controller(self) -> CertificateController:
        life = self._life
        machine = life.replica.machine
        return CertificateController(
            life.id,
            life.replica,
            self.issuer,
            life.leases.events,
            life.clock,
            life.ids,
            lambda: frozenset(machine.coordinators),
        )

    async def keep(self) -> None:
        """Renew while there is no state, as `runtime` does."""
        await self.own.renew_until_joined(self.issuer.get_holdings())

    async def run(self) -> None:
        life = self._life
        async with asyncio.TaskGroup() as group:
            group.create_task(self.issuer.run(), name="issuer")
            group.create_task(self.auditor.run(), name="auditor")
            group.create_task(
                self.own.run(self.issuer.get_holdings, life.replica.machine, life.committer), name="own-identity"
            )


class AgentCertificates:
    """One agent's credentials, as `agent.credentials` keeps them."""

    def __init__(
        self, node_id: str, disk: IdentityDisk, asking: Asking, find_seeds: FindSeeds, clock: Clock, tell: Tell
    ) -> None:
        self._node_id = node_id
        self._disk = disk
        self._asking = asking
        self._find_seeds = find_seeds
        self._clock = clock
        self._tell = tell
        self._directory = MemoryIdentityDir(disk)
        self._find_coordinators: Callable[[], Sequence[str]] = tuple
        self._keeper: CertificateRenewer | None = None

    async def obtain(self) -> None:
        """Enrol, as long as it takes, unless there is an identity. Raises what the cluster refuses the token by."""
        held = self._directory.load()
        if held is None:
            held = await enrol_until_let_in(
                self._directory, self._disk, self._node_id, Role.AGENT, self._find_doors, self._asking, self._clock
            )
        self._keeper = CertificateRenewer(
            self._directory, held, self._find_addresses, self._asking, self._clock, self._on_change
        )
        self._before = held

    async def run(self, find_coordinators: Callable[[], Sequence[str]]) -> None:
        assert self._keeper is not None
        self._find_coordinators = find_coordinators
        await self._keeper.run()

    @property
    def credentials(self) -> Credentials:
        assert self._keeper is not None
        return self._keeper.credentials

    @property
    def ready(self) -> bool:
        return self._keeper is not None

    async def _find_doors(self) -> Sequence[str]:
        return self._find_seeds()

    def _find_addresses(self) -> Sequence[str]:
        expired = self.credentials.freshness(self._clock.wall_ms()) is Freshness.EXPIRED
        return self._find_seeds() if expired else self._find_coordinators()

    def _on_change(self, made: Credentials) -> None:
        self._tell(Renewed(self._node_id, self._before, made, self._clock.wall_ms()))
        self._before = made


class Guest:
    """Somebody who only wants in, with a token that others use at the same time. `outcome` says what came of it."""

    def __init__(self, name: str, disk: IdentityDisk, asking: Asking, seeds: Sequence[str], clock: Clock) -> None:
        self.name = name
        self._disk = disk
        self._asking = asking
        self._seeds = seeds
        self._clock = clock
        self.outcome = ""

    async def run(self) -> None:
        async def find_doors() -> Sequence[str]:
            return self._seeds

        try:
            await enroll_with_retries(
                MemoryIdentityDir(self._disk),
                self._disk.token,
                self.name,
                Role.AGENT,
                find_doors,
                self._asking,
                self._clock,
                fetch_root=self._asking.fetch_root,
            )
            self.outcome = "in"
        except CloudlessError as error:
            self.outcome = error.code
