"""Cut off a compromised coordinator, which has the cluster key and therefore the private keys of all CAs."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING

from cloudless.client.operations.cluster.members import REMOVE_TIMEOUT_S
from cloudless.client.operations.identity.authorities import rotate_authorities
from cloudless.client.operations.identity.cluster_key import describe_key_rotation, rotate_cluster_key
from cloudless.client.transport.rpc_catalog import GET_STATUS, REMOVE_MEMBER
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Conflict, NotFound, Unavailable
from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest, RemoveMemberRequest

if TYPE_CHECKING:
    from cloudless.client.connection import ConnectionSettings

KEY_TIMEOUT_S = 180.0


def connect_to_other_coordinators(settings: ConnectionSettings, names: Collection[str]) -> Client:
    """Return a client that connects only to coordinators that are not in `names`. Raises Unavailable.

    Coordinators that are being revoked must not be contacted or trusted.
    """
    with settings.client() as client:
        records = [coordinator.record for coordinator in client.call(GET_STATUS, GetStatusRequest()).coordinators]
    others = tuple(record.api_address for record in records if record.id not in names and record.api_address)
    if not others:
        raise Unavailable(
            f"no coordinator other than {', '.join(names)} is running",
            hint="start another coordinator, or specify its address with --coordinator",
        )
    return Client(others, settings.timeout_s, settings.credentials())


def rotate_exposed_keys(client: Client, names: Collection[str], *, force: bool = False) -> Iterator[str]:
    """Remove the etcd members of revoked coordinators, then rotate the cluster key and the CAs.

    Yield a message after each step. The members are removed first, because a coordinator with an etcd member can still
    read and write all data.
    """
    for name in names:
        try:
            request = RemoveMemberRequest(coordinator_id=name, force=force)
            client.call(REMOVE_MEMBER, request, timeout_s=max(REMOVE_TIMEOUT_S, client.timeout_s))
            yield f"coordinator/{name} removed"
        except NotFound:
            yield f"coordinator/{name} has no etcd member"
    yield f"cluster key: {describe_key_rotation(rotate_cluster_key(client, KEY_TIMEOUT_S))}"
    try:
        rotate_authorities(client)
        yield "CA rotation has started, and the new CAs are being distributed"
    except Conflict as error:
        yield f"CAs: {error.message}"
