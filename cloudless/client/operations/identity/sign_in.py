"""Manage the users, sessions and single sign-on of the published console."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from cloudless.client.operations.identity.access_expiry import require_expiry_support
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.rpc.v1 import sign_in_pb2 as pb
from cloudless.rpc.v1.objects_pb2 import OidcAccount, Role

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.common_pb2 import ReadOptions


def create_link(
    client: Client,
    name: str = "",
    role: str | None = None,
    namespaces: Sequence[str] = (),
    ttl_s: int = 0,
    access_s: int | None = None,
) -> pb.CreateSignInLinkResponse:
    require_expiry_support(client, access_s)
    request = pb.CreateSignInLinkRequest(
        name=name, role=_to_wire_role(role), namespaces=namespaces, ttl_s=ttl_s, access_s=access_s
    )
    return client.call(rpc.CREATE_SIGN_IN_LINK, request)


def grant_role(
    client: Client, name: str, role: str | None, namespaces: Sequence[str], account_id: str, access_s: int | None
) -> None:
    require_expiry_support(client, access_s)
    request = pb.GrantRoleRequest(
        name=name, role=_to_wire_role(role), namespaces=namespaces, account_id=account_id, access_s=access_s
    )
    client.call(rpc.GRANT_ROLE, request)


def list_sessions(client: Client, read: ReadOptions | None = None) -> Sequence[pb.ConsoleSessionInfo]:
    return client.call(rpc.LIST_SESSIONS, pb.ListSessionsRequest(read=read)).sessions


def revoke_session(client: Client, session_id: str) -> None:
    client.call(rpc.REVOKE_SESSION, pb.RevokeSessionRequest(id=session_id))


def list_accounts(client: Client, read: ReadOptions | None = None) -> Sequence[OidcAccount]:
    return client.call(rpc.LIST_OIDC_ACCOUNTS, pb.ListOidcAccountsRequest(read=read)).accounts


def delete_account(client: Client, account_id: str) -> None:
    client.call(rpc.DELETE_OIDC_ACCOUNT, pb.DeleteOidcAccountRequest(id=account_id))


def get_provider(client: Client, read: ReadOptions | None = None) -> pb.GetOidcProviderResponse:
    return client.call(rpc.GET_OIDC_PROVIDER, pb.GetOidcProviderRequest(read=read))


def set_provider(client: Client, issuer: str, client_id: str, client_secret: str) -> None:
    request = pb.SetOidcProviderRequest(issuer=issuer, client_id=client_id, client_secret=client_secret)
    client.call(rpc.SET_OIDC_PROVIDER, request)


def delete_provider(client: Client) -> None:
    client.call(rpc.DELETE_OIDC_PROVIDER, pb.DeleteOidcProviderRequest())


def _to_wire_role(role: str | None) -> Role.ValueType:
    return Role.Value(f"ROLE_{(role or 'unspecified').upper()}")
