"""Fetch the cluster information that is needed to add hosts. This includes coordinator addresses, node IDs and join
tokens.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from cloudless.cli.options.client_options import Options
from cloudless.client.identity.contexts import ContextFile
from cloudless.client.identity.coordinator_cache import KnownCoordinators
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.cluster.settings import get_autopilot
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.nodes import list_nodes
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.transport.level_guard import require_supported_level
from cloudless.client.transport.rpc_catalog import (
    CREATE_TOKEN,
    INSPECT_COORDINATOR,
    REVOKE_TOKEN,
)
from cloudless.core.cluster.seeds.addresses import is_ip, split_address
from cloudless.errors import CloudlessError, StartupError, UserError
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.identity_pb2 import CreateTokenRequest, RevokeTokenRequest
from cloudless.rpc.v1.maintenance_pb2 import InspectCoordinatorRequest
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.objects_pb2 import Role
from cloudless.rpc.v1.volume_pb2 import PersistentVolume

TOKEN_TTL_S = 900
"""The lifetime of a join token for one host. Installing a coordinator can take several minutes."""
_UNAVAILABLE_PHASES = ("OFFLINE", "ENROLLING")


@dataclass(frozen=True, slots=True)
class Membership:
    """The cluster's membership, as visible to the signed-in user.

    `nodes` and `members` (the etcd members) are keyed by name. `replacements` maps each coordinator that `cluster
    replace` has marked to the name of its replacement, or to "" if any coordinator may replace it.
    """

    options: Options
    coordinators: tuple[str, ...]
    enrollment_addresses: tuple[str, ...]
    nodes: Mapping[str, Node]
    members: Mapping[str, Member]
    replacements: Mapping[str, str]
    volumes: Sequence[PersistentVolume]
    profile: str = ""

    def list_inherited_options(self, role: str) -> list[str]:
        """Return the `install` options that give a new coordinator the cluster's timing profile. Later options win."""
        return ["--set", f"PROFILE={self.profile}"] * (role == "coordinator" and self.profile not in ("", "default"))

    def list_dead(self, role: str) -> set[str]:
        """Return the names of the agents or coordinators that show no sign of life."""
        if role == "agent":
            return {name for name, node in self.nodes.items() if node.phase in _UNAVAILABLE_PHASES}
        # A learner has no lease, so it is never reported as dead.
        return {name for name, m in self.members.items() if m.health == ("silent" if m.learner else "dead")}

    def list_live(self, role: str) -> set[str]:
        return set(self.nodes if role == "agent" else self.members) - self.list_dead(role)

    def list_unavailable_volumes(self, node_id: str) -> list[PersistentVolume]:
        """Return the volumes that are bound to a node but cannot be used there. Unused copies are excluded."""
        states = ("OFFLINE", "LOST", *(() if node_id in self.list_live("agent") else ("MOVING",)))
        return [volume for volume in self.volumes if volume.node_id == node_id and volume.state in states]

    @contextmanager
    def token(self, role: str, id: str, host: str) -> Iterator[str]:
        """Create and yield a single-use join token for one node. The token is revoked when the `with` block exits.

        Only a token for an exact name can take over an existing identity. The token for a running agent has a wildcard,
        so that a replaced host that comes back cannot take the identity of its replacement.
        """
        request = CreateTokenRequest(
            role=Role.Value(f"ROLE_{role.upper()}"),
            ttl_s=TOKEN_TTL_S,
            uses=1,
            names=[f"{id}*" if role == "agent" and id in self.list_live(role) else id],
            description=f"node add {host}"[:100],
        )
        with self.options.client() as client:
            created = client.call(CREATE_TOKEN, request)
        try:
            yield created.token
        finally:
            with suppress(CloudlessError), self.options.client() as client:
                client.call(REVOKE_TOKEN, RevokeTokenRequest(id=created.id))


def query_membership(options: Options) -> Membership:
    """Query the cluster's current membership.

    Raises StartupError if the cluster is too old for this version, or other hosts cannot reach the coordinators.
    """
    with options.client() as client:
        require_supported_level(get_status(client).feature_level)
        nodes = list_nodes(client)
        members = list_members(client).members
        replacements = get_autopilot(client).replacements
        volumes = list_volumes(client)
        profile = ""
        with suppress(UserError):
            profile = client.call(INSPECT_COORDINATOR, InspectCoordinatorRequest()).profile
    context = options.find_context()
    # Use the addresses that the cluster advertises, because the user may be connected through a tunnel.
    advertised = KnownCoordinators(ContextFile(), context).directory.advertised.values() if context else ()
    coordinators = tuple(sorted({address for address in advertised if address})) or options.addresses()
    if all(_is_loopback(address) for address in coordinators):
        raise StartupError(
            "other hosts cannot reach the coordinators of this cluster, which have loopback addresses: "
            f"{', '.join(coordinators)}",
            hint="reinstall each coordinator with --address IP, using an IP address that other hosts can reach",
        )
    enrollment_addresses = tuple(
        address for address in (context.join_addresses if context else ()) if not _is_loopback(address)
    )
    return Membership(
        options,
        coordinators,
        enrollment_addresses,
        nodes={node.id: node for node in nodes},
        members={member.name or f"{member.id:x}": member for member in members},
        replacements={replacement.record.id: replacement.record.new_id for replacement in replacements},
        volumes=volumes,
        profile=profile,
    )


def _is_loopback(address: str) -> bool:
    """Return whether `address` is a loopback address."""
    host = split_address(address)[0]
    return ipaddress.ip_address(host).is_loopback if is_ip(host) else host == "localhost"
