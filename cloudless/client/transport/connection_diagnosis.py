"""Diagnose why no coordinator is reachable. Possible causes are a stopped server, missing credentials, a wrong port or
a wrong cluster.

A plaintext connection to a TLS port, a wrong port and a wrong cluster all have the same symptom: the connection is
closed. After a call has failed at every address, the CLI fetches each server's certificates, without authenticating or
sending any data. The same probe detects whether `-c ADDRESS` belongs to a cluster that the user is signed in to.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cryptography import x509

from cloudless.adapters.pki.ca_pinning import probe_tls
from cloudless.adapters.pki.certificate import find_issuer, read_certificates, read_identity
from cloudless.client.transport.failover import NoCoordinatorReachable
from cloudless.client.transport.helper_thread import run_coroutine
from cloudless.client.transport.seed_resolution import PROBE_TIMEOUT_S
from cloudless.core.cluster.seeds.common_ports import list_fallback_addresses
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.errors import BadCredentials, CloudlessError, Unauthenticated, Unavailable

if TYPE_CHECKING:
    from cloudless.ports import Credentials

_PORT_HINT = "the API listens on port 8080, or on port 7380 if the common ports are free (see CLOUDLESS_BIND_ADDR)"


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The result of probing an address. `chain` holds the unverified server certificates and is empty without TLS."""

    listens: bool
    chain: tuple[x509.Certificate, ...] = ()
    speaks_http2: bool = False

    @property
    def cluster_id(self) -> str:
        """Return the cluster ID in the server's certificate, or "" if it is not a coordinator certificate."""
        try:
            identity = read_identity(self.chain[0]) if self.chain else None
        except BadCredentials:
            return ""
        return identity.cluster_id if identity and identity.kind is IdentityKind.COORDINATOR else ""

    def is_signed_by(self, roots_pem: bytes) -> bool:
        """Return whether the server's certificate was signed by a CA in `roots_pem`."""
        return bool(self.chain) and find_issuer(self.chain[0], read_certificates(roots_pem)) is not None


def probe_addresses(
    addresses: Iterable[str], *, first: bool = False, timeout_s: float = PROBE_TIMEOUT_S
) -> Mapping[str, ProbeResult]:
    """Probe all coordinator addresses concurrently. With `first`, return as soon as a listening server is found."""
    results: dict[str, ProbeResult] = {}

    async def probe(address: str) -> ProbeResult:
        results[address] = await _probe_address(address, timeout_s)
        return results[address]

    async def probe_all() -> None:
        for pending in asyncio.as_completed([probe(address) for address in dict.fromkeys(addresses)]):
            if (await pending).listens and first:
                return

    run_coroutine(probe_all())
    return results


async def _probe_address(address: str, timeout_s: float) -> ProbeResult:
    try:
        greeting = await probe_tls(address, timeout_s=timeout_s)
        return ProbeResult(True, tuple(greeting.chain), greeting.speaks_http2)
    except Unavailable as error:
        # A server without TLS responds to the handshake with other data, or closes the connection.
        return ProbeResult(isinstance(error.__cause__, ssl.SSLError | ConnectionResetError | BrokenPipeError))


def diagnose_unreachable(error: NoCoordinatorReachable, credentials: Credentials | None) -> CloudlessError:
    """Return a specific error that explains why no coordinator was reachable.

    `credentials` is None if the client used a plaintext connection.
    """
    results = probe_addresses((*error.addresses, *list_fallback_addresses(error.addresses)))
    for address, result in results.items():
        if result.cluster_id and credentials is None:
            return Unauthenticated(
                f"you are not signed in to the cluster at address {address}",
                hint=f"sign in with `cloudless login -c {address}` and a token; an admin can create a token "
                "with `cloudless user invite NAME --role operator --bind PROJECT`",
            )
        if result.cluster_id and credentials is not None and not result.is_signed_by(credentials.roots_pem):
            return Unauthenticated(
                f"the coordinator at {address} belongs to a different cluster than the one you are signed in to",
                hint=f"sign in to that cluster with `cloudless login -c {address} --as NAME`, or run "
                "`cloudless context list` to see your clusters",
            )
        if result.cluster_id and not result.speaks_http2:
            return Unavailable(
                f"{address} belongs to a coordinator, but the port is not the API port",
                hint=f"check the port: {_PORT_HINT}",
            )
    if any(result.cluster_id for result in results.values()):
        return error  # a coordinator became reachable in the meantime
    unknown_servers = [address for address, result in results.items() if result.listens]
    if unknown_servers:
        return Unavailable(
            f"the server at {', '.join(unknown_servers)} does not serve the cloudless API",
            hint=f"check the port: {_PORT_HINT}",
        )
    return error
