"""Load the coordinator's TLS credentials for the API, for etcd peer connections and for etcd client connections.

Each of the three uses has its own certificate authority, so a certificate for one is not valid for the others, and
agents and users can never access etcd. A coordinator has the CA keys and signs its own certificates at every start and
halfway through their lifetime, so it can restart without help from other coordinators. Its initial keys come from the
bootstrap file that all initial coordinators share, or are generated locally if it bootstraps a cluster alone.

If TLS is disabled, there are no credentials and all connections are unencrypted.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from uuid import uuid4

from loguru import logger

from cloudless.adapters.grpc.channel import INSECURE, Dialer
from cloudless.adapters.grpc.identity_client import call_identity_service
from cloudless.adapters.pki.cluster_key_store import (
    KeyMaterial,
    Vault,
    generate_key_material,
    read_bootstrap_file,
    read_handover,
)
from cloudless.adapters.pki.enrollment import enroll_with_retries
from cloudless.adapters.pki.etcd_files import EtcdClientCredentials, EtcdFiles
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.adapters.pki.server_tls_context import ServerContext
from cloudless.adapters.seeds.dns_lookup import NetworkLookup
from cloudless.adapters.seeds.enrollment_addresses import EnrollmentAddresses
from cloudless.coordinator.identity.authority_follower import ListPeers, refresh_key_material
from cloudless.coordinator.identity.certificates import CertificateRenewer
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core.cluster.seeds.addresses import ANY_HOSTS
from cloudless.core.identity.certificate_renewal import Validity
from cloudless.core.model import Role
from cloudless.core.state import Applied, View
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import BadCredentials
from cloudless.etcd.flags import TlsFiles
from cloudless.ports import Clock, Credentials, CredentialSource
from cloudless.settings import CoordinatorSettings, read_token

RENEW_PERIOD_S = 2.0


@dataclass(frozen=True, slots=True)
class EtcdTls:
    """The TLS files for an etcd member's client listener, its peer listener, and the coordinator's etcd client."""

    client: TlsFiles
    peer: TlsFiles
    own: TlsFiles


class CoordinatorCredentials:
    """A coordinator's TLS credentials. This base class has no credentials and is used when TLS is disabled."""

    api: CredentialSource | None = None
    etcd_client: CredentialSource | None = None
    etcd: EtcdTls | None = None
    http: ssl.SSLContext | None = None
    cluster_id = ""
    needs_etcd_restart = False
    """Whether etcd's CAs have changed before this coordinator became a voter. etcd reads them only at startup."""

    @property
    def validity(self) -> Validity | None:
        """The validity period of this coordinator's certificate, or None if TLS is disabled."""
        return None

    @property
    def dialler(self) -> Dialer:
        return Dialer(self.api) if self.api else INSECURE

    @property
    def etcd_scheme(self) -> str:
        return "https" if self.etcd else "http"

    def etcd_url(self, address: str) -> str:
        """Return the URL of the etcd listener at `host:port`."""
        return f"{self.etcd_scheme}://{address}"

    async def renew_until_joined(self, list_peers: ListPeers) -> None:
        """Renew this coordinator's TLS certificates until the coordinator becomes a voter. Runs until canceled."""

    async def run(
        self, find_holdings: Callable[[], KeyMaterial], view: View, committer: Committer, restart: Callable[[], None]
    ) -> None:
        """Renew this coordinator's TLS certificates periodically until canceled. `restart` is called when etcd must
        restart to trust a new CA.
        """

    def on_applied(self, applied: Applied) -> None:
        """Allow subclasses to react to a change in the cluster state. The default implementation does nothing."""


class SignedCredentials(CoordinatorCredentials):
    """The credentials of a coordinator that uses TLS, signed with the coordinator's copy of the CA keys."""

    def __init__(self, settings: CoordinatorSettings, holdings: KeyMaterial, clock: Clock) -> None:
        """Initialize the credentials by issuing TLS certificates for this coordinator and its etcd member. Raises
        BadCredentials.
        """
        hosts = _hosts(settings)
        self.cluster_id = holdings.cluster_id
        self._holdings = holdings
        self._vault = Vault(settings.identity_dir)
        self._directory = IdentityDir(settings.identity_dir)
        self._etcd_files = EtcdFiles(settings.identity_dir / "etcd")
        self._restart: Callable[[], None] = lambda: None
        self._own = CertificateRenewer(
            settings.node_id,
            self._directory,
            self._etcd_files,
            lambda: hosts,
            clock,
            on_change=lambda credentials: self._http.renew(),
            on_etcd_roots=lambda: self._restart(),
        )
        self._own.sign(holdings)
        self._etcd_own = EtcdClientCredentials.read(self._etcd_files)
        self.api = lambda: self._own.credentials
        self.etcd_client = self._read_etcd_client
        self.etcd = _etcd_tls(self._etcd_files)
        # endpoints that need a certificate reject the request
        self._http = ServerContext(self._directory, ssl.CERT_OPTIONAL)
        self.http = self._http.context

    @property
    def validity(self) -> Validity | None:
        return self._own.credentials.validity

    async def renew_until_joined(self, list_peers: ListPeers) -> None:
        self._restart = self._request_etcd_restart
        refresh = partial(refresh_key_material, self._vault, self.dialler, list_peers)
        await self._own.renew_until_joined(self._holdings, refresh)

    def _request_etcd_restart(self) -> None:
        self.needs_etcd_restart = True

    async def run(
        self, find_holdings: Callable[[], KeyMaterial], view: View, committer: Committer, restart: Callable[[], None]
    ) -> None:
        self._restart = restart
        if self.needs_etcd_restart:
            restart()
        await self._own.run(find_holdings, view, committer)

    def on_applied(self, applied: Applied) -> None:
        self._own.on_applied(applied)

    def _read_etcd_client(self) -> Credentials:
        """Return the etcd client credentials from disk. The same object is returned until the files change."""
        self._etcd_own = EtcdClientCredentials.read(self._etcd_files, self._etcd_own)
        return self._etcd_own


async def renew_connection(renew: Callable[[], None], clock: Clock) -> None:
    """Renew the etcd connection periodically, so that it uses the latest client certificate."""
    while True:
        await clock.sleep(RENEW_PERIOD_S)
        try:
            renew()
        except OSError as error:  # keep using the existing connection
            logger.warning("cannot read the etcd client certificate: {}", error)


async def load_credentials(settings: CoordinatorSettings, clock: Clock) -> CoordinatorCredentials:
    """Load or create this coordinator's credentials.

    A coordinator that joins with a token enrolls first and retries indefinitely. Raises BadCredentials, or the error
    with which the cluster rejects the token.
    """
    if not settings.tls:
        return CoordinatorCredentials()
    vault = Vault(settings.identity_dir)
    holdings = vault.load()
    if holdings is None:
        holdings = await _first_holdings(settings, vault, clock)
        vault.save(holdings)
    return SignedCredentials(settings, holdings, clock)


async def _first_holdings(settings: CoordinatorSettings, vault: Vault, clock: Clock) -> KeyMaterial:
    """Return the initial CA keys and cluster key for a coordinator that has no stored keys yet.

    A coordinator that has lost its data can use a join token even if the configured bootstrap file has been deleted.
    """
    may_join = bool(settings.join_token or settings.join_token_file)
    if settings.bootstrap_file is not None and (settings.bootstrap_file.exists() or not may_join):
        return _read_bootstrap_file(settings.bootstrap_file)
    token = read_token(settings.join_token, settings.join_token_file)
    if token:
        return await _join(settings, token, vault, clock)
    if settings.bootstrap:
        return generate_key_material(uuid4().hex, clock.wall_ms())
    raise BadCredentials(
        f"no coordinator credentials were found in the directory {settings.identity_dir}",
        hint="to join a cluster, set CLOUDLESS_JOIN_TOKEN (cloudless token create --role coordinator); to "
        "create a cluster, give all initial coordinators the same CLOUDLESS_BOOTSTRAP_FILE (cloudless "
        "cluster bootstrap)",
    )


def _read_bootstrap_file(file: Path) -> KeyMaterial:
    try:
        return read_bootstrap_file(file.read_bytes())
    except OSError as error:
        raise BadCredentials(
            f"the bootstrap file {file} cannot be read: {error.strerror}",
            hint="create the bootstrap file with `cloudless cluster bootstrap` and copy it to all initial "
            "coordinators; if this coordinator lost its data, set CLOUDLESS_JOIN_TOKEN to join the "
            "existing cluster",
        ) from error


async def _join(settings: CoordinatorSettings, token: str, vault: Vault, clock: Clock) -> KeyMaterial:
    """Enroll with a join token, and return the cluster key and CA keys received from the cluster. Enrollment is retried
    indefinitely.

    The keys are written to disk before the identity. After a crash between the two writes, the coordinator enrolls
    again with the same private key and receives both.
    """
    await enroll_with_retries(
        IdentityDir(settings.identity_dir),
        token,
        settings.node_id,
        Role.COORDINATOR,
        EnrollmentAddresses(
            settings.enrol_addresses, settings.join_addresses, ENROL_PORT, NetworkLookup(settings.dns_servers), clock
        ).find,
        call_identity_service,
        clock,
        lambda handover, identity: vault.save(read_handover(handover, identity.cluster_id)),
    )
    holdings = vault.load()
    if holdings is None:
        raise BadCredentials(
            "the cluster did not provide any signing keys", hint="check that the join token has the coordinator role"
        )
    return holdings


def _etcd_tls(files: EtcdFiles) -> EtcdTls:
    key, peers, clients = str(files.key), str(files.peer_roots), str(files.client_roots)
    return EtcdTls(
        client=TlsFiles(cert_file=str(files.server), key_file=key, ca_file=clients),
        peer=TlsFiles(cert_file=str(files.peer), key_file=key, ca_file=peers, client_cert_file=str(files.peer_client)),
        own=TlsFiles(cert_file=str(files.client), key_file=key, ca_file=clients),
    )


def _hosts(settings: CoordinatorSettings) -> list[str]:
    """Return the host names and IP addresses at which this coordinator's etcd member can be reached."""
    addresses = (settings.raft_address, settings.raft_bind_address, settings.etcd_client_address)
    hosts = (address.rpartition(":")[0].strip("[]") for address in addresses)
    return sorted({host for host in hosts if host not in ANY_HOSTS})
