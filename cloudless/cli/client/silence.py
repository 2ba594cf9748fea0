"""Why no coordinator answers: nobody is there, nobody is signed in, or it is another port or another cluster.

A plain connection to a port that wants TLS, a wrong port and a wrong cluster all end alike: the connection is closed.
Only after a call has failed at every address, each is asked for its certificates, which proves nothing to anybody and
sends nothing. By the same means `-c ADDRESS` is found to be a coordinator of a cluster that one is signed in to.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cryptography import x509

from cloudless.adapters.pki.certificate import find_issuer, read_certificates, read_identity
from cloudless.adapters.pki.pinning import greet
from cloudless.cli.client.addresses import LOOK_S
from cloudless.cli.client.failover import NobodyAnswers
from cloudless.core.identity.names import IdentityKind
from cloudless.errors import BadCredentials, CloudlessError, Unauthenticated, Unavailable

if TYPE_CHECKING:
    from cloudless.ports import Credentials

_PORT = "the API has port 8080 unless CLOUDLESS_BIND_ADDR says otherwise"


@dataclass(frozen=True, slots=True)
class Seen:
    """What is at an address. `chain`: the certificates it shows, unverified; none without TLS."""

    listens: bool
    chain: tuple[x509.Certificate, ...] = ()
    speaks_http2: bool = False

    @property
    def cluster_id(self) -> str:
        """Return the cluster whose coordinator this says to be, "" if it is none."""
        try:
            identity = read_identity(self.chain[0]) if self.chain else None
        except BadCredentials:
            return ""
        return identity.cluster_id if identity and identity.kind is IdentityKind.COORDINATOR else ""

    def is_of(self, roots_pem: bytes) -> bool:
        """Return whether a CA of `roots_pem` has signed what it shows."""
        return bool(self.chain) and find_issuer(self.chain[0], read_certificates(roots_pem)) is not None


def look_at(addresses: Iterable[str], *, first: bool = False, timeout_s: float = LOOK_S) -> Mapping[str, Seen]:
    """Return what is at the addresses, all asked at once. `first`: do not wait once anything listens at one."""
    seen: dict[str, Seen] = {}

    async def look(address: str) -> Seen:
        seen[address] = await _look(address, timeout_s)
        return seen[address]

    async def look_at_all() -> None:
        for looking in asyncio.as_completed([look(address) for address in dict.fromkeys(addresses)]):
            if (await looking).listens and first:
                return

    asyncio.run(look_at_all())
    return seen


async def _look(address: str, timeout_s: float) -> Seen:
    try:
        greeting = await greet(address, timeout_s=timeout_s)
        return Seen(True, tuple(greeting.chain), greeting.speaks_http2)
    except Unavailable as error:
        # Who speaks no TLS answers the greeting with something else, or hangs up.
        return Seen(isinstance(error.__cause__, ssl.SSLError | ConnectionResetError | BrokenPipeError))


def explain(silence: NobodyAnswers, credentials: Credentials | None) -> CloudlessError:
    """Return what is wrong when nobody answered a caller with `credentials` (None: a plain connection)."""
    seen = look_at(silence.addresses)
    for address, one in seen.items():
        if one.cluster_id and credentials is None:
            return Unauthenticated(
                f"you are not signed in to the cluster at {address}",
                hint=f"with a token: `cloudless login -c {address}`; an admin makes one with "
                "`cloudless token create --role operator`",
            )
        if one.cluster_id and credentials is not None and not one.is_of(credentials.roots_pem):
            return Unauthenticated(
                f"the coordinator at {address} is of another cluster than the one you are signed in to",
                hint=f"sign in there too: `cloudless login -c {address} --as NAME`; your clusters: "
                "`cloudless context list`",
            )
        if one.cluster_id and not one.speaks_http2:
            return Unavailable(f"{address} is a coordinator's, but not its API", hint=f"is the port right? {_PORT}")
    if any(one.cluster_id for one in seen.values()):
        return silence  # it has come back meanwhile
    strangers = [address for address, one in seen.items() if one.listens]
    if strangers:
        return Unavailable(
            f"what listens at {', '.join(strangers)} is no coordinator's API", hint=f"is the port right? {_PORT}"
        )
    return silence
