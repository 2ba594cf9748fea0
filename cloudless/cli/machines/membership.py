"""What the cluster is asked for while hosts are added: where its coordinators are, what names it has, and tokens."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from cloudless.cli.client.methods import CREATE_TOKEN, LIST_MEMBERS, LIST_NODES, REVOKE_TOKEN
from cloudless.cli.client.paging import pages
from cloudless.cli.identity.contexts import ContextFile
from cloudless.cli.identity.coordinators import KnownCoordinators
from cloudless.cli.options.values import Options
from cloudless.core.discovery.addresses import is_ip, split_address
from cloudless.errors import CloudlessError, StartupError
from cloudless.rpc.v1.cluster_pb2 import ListMembersRequest
from cloudless.rpc.v1.identity_pb2 import CreateTokenRequest, RevokeTokenRequest
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.objects_pb2 import Role

TOKEN_TTL_S = 900
"""For one host: to install a coordinator may take minutes, and then its token is of no use to anybody."""
_NOT_THERE = ("OFFLINE", "ENROLLING")


@dataclass(frozen=True, slots=True)
class Membership:
    """The cluster as seen by who is signed in. `taken` has the ids of living nodes and of members, by role."""

    options: Options
    coordinators: tuple[str, ...]
    doors: tuple[str, ...]
    taken: Mapping[str, frozenset[str]]

    @contextmanager
    def token(self, role: str, id: str, host: str) -> Iterator[str]:
        """Give a token that lets in one host under one id, as long as the block runs."""
        request = CreateTokenRequest(
            role=Role.Value(f"ROLE_{role.upper()}"),
            ttl_s=TOKEN_TTL_S,
            uses=1,
            names=[id],
            description=f"node add {host}"[:100],
        )
        with self.options.client() as client:
            made = client.call(CREATE_TOKEN, request)
        try:
            yield made.token
        finally:
            with suppress(CloudlessError), self.options.client() as client:
                client.call(REVOKE_TOKEN, RevokeTokenRequest(id=made.id))


def ask_membership(options: Options) -> Membership:
    """Return how things stand. Raises StartupError if no other host can reach the coordinators."""
    with options.client() as client:
        nodes = [node for page in pages(client, LIST_NODES, ListNodesRequest()) for node in page.nodes]
        members = client.call(LIST_MEMBERS, ListMembersRequest()).members
    context = options.find_context()
    # As the cluster names them: who is signed in may use a tunnel.
    told = KnownCoordinators(ContextFile(), context).directory.told.values() if context else ()
    coordinators = tuple(sorted({address for address in told if address})) or options.addresses()
    if all(_is_own(address) for address in coordinators):
        raise StartupError(
            f"no other host reaches the coordinators of this cluster: they are at {', '.join(coordinators)}",
            hint="install them with --address IP",
        )
    doors = tuple(door for door in (context.join_addresses if context else ()) if not _is_own(door))
    taken = {
        "agent": frozenset(node.id for node in nodes if node.phase not in _NOT_THERE),
        "coordinator": frozenset(member.name for member in members),
    }
    return Membership(options, coordinators, doors, taken)


def _is_own(address: str) -> bool:
    """Return whether an address means each host itself."""
    host = split_address(address)[0]
    return ipaddress.ip_address(host).is_loopback if is_ip(host) else host == "localhost"
