"""Invite, list and remove users. An invitation is a usable join token for a user's exact name."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NamedTuple

from cloudless.client.operations.identity.identities import list_identities, revoke_identity
from cloudless.client.operations.identity.join_tokens import create_token, list_tokens, revoke_token
from cloudless.errors import AlreadyExists, NotFound, UserError
from cloudless.rpc.v1.objects_pb2 import ROLE_AGENT, ROLE_COORDINATOR, Role

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.common_pb2 import ReadOptions
    from cloudless.rpc.v1.identity_pb2 import CreateTokenResponse, Token

ACTIVE, INVITED, REMOVED = "active", "invited", "removed"
_KIND = "person"


@dataclass(frozen=True, slots=True)
class User:
    """A user's current permissions, or the permissions in the newest invitation if the user is not active."""

    name: str
    state: str
    role: Role.ValueType
    namespaces: Sequence[str]
    access_ends_at_ms: int
    invitations: Sequence[Token] = ()


class Invitation(NamedTuple):
    """`keeps_permissions` is true if the user or the pending invitation already has this role and these namespaces."""

    name: str
    role: str
    namespaces: tuple[str, ...]
    keeps_permissions: bool
    pending: Sequence[Token]


def list_users(client: Client, read: ReadOptions | None = None) -> list[User]:
    """Return the active, invited and removed users, sorted by name."""
    tokens = [token for token in list_tokens(client, read=read) if token.role not in (ROLE_AGENT, ROLE_COORDINATOR)]
    users = {
        record.name: User(
            record.name,
            REMOVED if record.revoked_at_ms else ACTIVE,
            record.role,
            record.namespaces,
            record.access_ends_at_ms,
        )
        for record in (identity.record for identity in list_identities(client, _KIND, read))
    }
    for token in sorted(tokens, key=lambda token: token.created_at_ms):
        for name in (name for name in token.names if not name.endswith("*")):
            invited = User(name, INVITED, token.role, token.namespaces, token.access_ends_at_ms)
            known = users.get(name, invited)
            users[name] = replace(known if known.state == ACTIVE else invited, invitations=(*known.invitations, token))
    return [users[name] for name in sorted(users)]


def get_users(client: Client, names: Sequence[str]) -> list[User]:
    users = {user.name: user for user in list_users(client)}
    if missing := ", ".join(name for name in names if name not in users):
        raise NotFound(f"user {missing} does not exist", hint="run `cloudless user list` to list the users")
    return [users[name] for name in dict.fromkeys(names)]


def plan_invitation(
    client: Client, name: str, role: str | None, namespaces: Sequence[str], *, all_namespaces: bool, replace_key: bool
) -> Invitation:
    """Accepting an invitation replaces the key of an active user, so that requires `replace_key`.

    The permissions default to the active user's. Anyone else becomes a viewer of the pending invitation's namespaces.
    Raises AlreadyExists.
    """
    if not name or "*" in name:
        raise UserError(f"{name!r} is not a user name", hint="for a name prefix, use `cloudless token create`")
    existing = next((user for user in list_users(client) if user.name == name), None)
    if existing and existing.state == ACTIVE and not replace_key:
        raise AlreadyExists(
            f"user {name} already exists",
            hint="to change the role, use `cloudless user grant`; to sign in on a new machine instead, add --replace",
        )
    if existing is None or existing.state == REMOVED:
        return Invitation(name, role or "viewer", tuple(namespaces), keeps_permissions=False, pending=())
    existing_role = Role.Name(existing.role).removeprefix("ROLE_").lower()
    role = role or (existing_role if existing.state == ACTIVE else "viewer")
    if not (namespaces or all_namespaces or role == "admin"):
        namespaces = existing.namespaces
    keeps_permissions = role == existing_role and set(namespaces) == set(existing.namespaces)
    return Invitation(name, role, tuple(namespaces), keeps_permissions, existing.invitations)


def invite_user(client: Client, invitation: Invitation, ttl_s: int, access_s: int | None = None) -> CreateTokenResponse:
    """Return the new token, and revoke the earlier invitations that are for this user alone."""
    name, role, namespaces = invitation.name, invitation.role, invitation.namespaces
    created = create_token(
        client, role, ttl_s=ttl_s, names=[name], namespaces=namespaces, description="invitation", access_s=access_s
    )
    for token in invitation.pending:
        if len(token.names) == 1:
            revoke_token(client, token.id)
    return created


def remove_user(client: Client, user: User, reason: str = "") -> None:
    """Revoke a user's identity and the invitations with which the user could return. Raises Denied for the last admin.

    The invitations are revoked first, so that an invitation that is accepted in the meantime does not keep access.
    """
    for token in user.invitations:
        revoke_token(client, token.id)
    with suppress(NotFound):  # An invited user has no identity yet.
        revoke_identity(client, _KIND, user.name, reason)
