"""Show, list and revoke identities."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from cloudless.client.transport.rpc_catalog import LIST_IDENTITIES, REVOKE_IDENTITY, WHO_AM_I
from cloudless.rpc.v1.identity_pb2 import (
    EnrolledIdentity,
    ListIdentitiesRequest,
    RevokeIdentityRequest,
    WhoAmIRequest,
    WhoAmIResponse,
)

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.common_pb2 import ReadOptions


def get_own_identity(client: Client) -> WhoAmIResponse:
    """Return the caller's name and permissions. The name is empty if the cluster runs without TLS."""
    return client.call(WHO_AM_I, WhoAmIRequest())


def list_identities(client: Client, kind: str = "", read: ReadOptions | None = None) -> Sequence[EnrolledIdentity]:
    """Return the identities of one kind, or all identities if `kind` is empty."""
    return client.call(LIST_IDENTITIES, ListIdentitiesRequest(read=read, kind=kind)).identities


def revoke_identity(client: Client, kind: str, name: str, reason: str = "") -> None:
    """Revoke an identity immediately. Raises NotFound, or Denied for the last admin."""
    client.call(REVOKE_IDENTITY, RevokeIdentityRequest(kind=kind, name=name, reason=reason))
