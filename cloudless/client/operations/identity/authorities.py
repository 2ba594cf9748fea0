"""List and rotate the certificate authorities (CAs) of the cluster."""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.client.transport.rpc_catalog import GET_CA, ROTATE_CA
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.identity_pb2 import Authority, GetCaRequest, RotateCaRequest
from cloudless.rpc.v1.objects_pb2 import AuthorityPurpose


def list_authorities(client: Client) -> list[Authority]:
    return list(client.call(GET_CA, GetCaRequest()).authorities)


def rotate_authorities(
    client: Client, purposes: Iterable[str] = (), *, hurry: bool = False, leaf_lifetime_s: int = 0, request_id: str = ""
) -> list[Authority]:
    """Start rotating CAs, and return all CAs. With `hurry`, advance a rotation to its next step immediately.

    `purposes` selects from `cluster`, `etcd-peers` and `etcd-clients`; the default is all three. If `leaf_lifetime_s`
    is 0, the certificate lifetime stays the same.
    """
    values = [AuthorityPurpose.Value(f"AUTHORITY_PURPOSE_{name.upper().replace('-', '_')}") for name in purposes]
    request = RotateCaRequest(
        options=WriteOptions(request_id=request_id), purposes=values, hurry=hurry, leaf_lifetime_s=leaf_lifetime_s
    )
    return list(client.call(ROTATE_CA, request).authorities)
