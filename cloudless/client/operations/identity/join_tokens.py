"""Create, list and revoke the join tokens for coordinators, agents and users."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from cloudless.client.operations.identity.access_expiry import require_expiry_support
from cloudless.client.operations.nodes import list_nodes
from cloudless.client.transport.rpc_catalog import CREATE_TOKEN, GET_STATUS, LIST_TOKENS, REVOKE_TOKEN
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.model.node import PUBLIC_ADDRESS_LABEL
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.identity_pb2 import (
    CreateTokenRequest,
    CreateTokenResponse,
    ListTokensRequest,
    RevokeTokenRequest,
    Token,
)
from cloudless.rpc.v1.objects_pb2 import Role

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client


def create_token(
    client: Client,
    role: str,
    *,
    ttl_s: int = 0,
    uses: int = 1,
    names: Sequence[str] = (),
    namespaces: Sequence[str] = (),
    description: str = "",
    access_s: int | None = None,
    request_id: str = "",
) -> CreateTokenResponse:
    """Create a join token for a role such as `agent`. Only this response contains the token's secret."""
    require_expiry_support(client, access_s)
    request = CreateTokenRequest(
        options=WriteOptions(request_id=request_id),
        role=to_role(role),
        ttl_s=ttl_s,
        uses=uses,
        names=names,
        namespaces=namespaces,
        description=description,
        access_s=access_s,
    )
    return client.call(CREATE_TOKEN, request)


def list_tokens(client: Client, *, include_unusable: bool = False, read: ReadOptions | None = None) -> Sequence[Token]:
    return client.call(LIST_TOKENS, ListTokensRequest(read=read, all=include_unusable)).tokens


def revoke_token(client: Client, id_or_token: str) -> str:
    """Revoke a join token and return its ID. If the argument is a complete token, only its ID is sent."""
    from cloudless.core.identity.join_tokens import parse_token

    token = parse_token(id_or_token)
    token_id = token.id if token is not None else id_or_token
    client.call(REVOKE_TOKEN, RevokeTokenRequest(id=token_id))
    return token_id


def list_advertised_addresses(client: Client) -> tuple[str, ...]:
    """Return the API addresses that the running coordinators advertise, or nothing if the status is unavailable."""
    try:
        coordinators = client.call(GET_STATUS, GetStatusRequest()).coordinators
    except CloudlessError:
        return ()
    return tuple(sorted(filter(None, (coordinator.record.api_address for coordinator in coordinators))))


def list_public_api_addresses(client: Client) -> list[str]:
    """Return the API address of each running coordinator whose host has a public address label."""
    try:
        nodes = [node for node in list_nodes(client) if node.info.address and PUBLIC_ADDRESS_LABEL in node.spec.labels]
    except CloudlessError:
        return []
    labels = {split_address(node.info.address)[0]: node.spec.labels[PUBLIC_ADDRESS_LABEL] for node in nodes}
    endpoints = map(split_address, list_advertised_addresses(client))
    return [join_address(labels[host].split(",")[0].strip(), port) for host, port in endpoints if host in labels]


def to_role(name: str) -> Role.ValueType:
    """Convert a role name such as `operator` to its protobuf enum value."""
    return Role.Value(f"ROLE_{name.upper()}")
