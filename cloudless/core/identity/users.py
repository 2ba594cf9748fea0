"""Plan the creation of users without certificates, and changes to the roles of users."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.identity.authorization import has_expired
from cloudless.core.identity.credential_lifecycle import (
    TOKEN_REVOCATIONS_MAX,
    check_token_lists,
    guard_remaining_admin,
    list_usable_tokens,
    plan_token_revocation,
)
from cloudless.core.identity.identity_uri import IdentityKind, kind_of
from cloudless.core.identity.join_tokens import has_exact_name
from cloudless.core.identity.session_lifecycle import plan_invitation_deletion, plan_session_deletion
from cloudless.core.identity.sessions import find_user, list_sessions
from cloudless.core.model import IdentityRecord, Role, TokenRecord
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change, Precondition, PutRecord, merge_changes
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.errors import AlreadyExists, Conflict, FieldViolation, InvalidSpec, NotFound

CONSOLE_USERS_MAX = 1_000
_KIND = IdentityKind.PERSON.value


@dataclass(frozen=True, slots=True)
class Grant:
    """A role, the sorted namespaces to which it is restricted, and its end if it expires."""

    role: Role
    namespaces: tuple[str, ...] = ()
    ends_at_ms: int = 0

    @classmethod
    def of(cls, record: IdentityRecord | TokenRecord) -> Grant:
        return cls(record.role, tuple(sorted(record.namespaces)), record.access_ends_at_ms)

    def __str__(self) -> str:
        until = f" until {format_backup_time(self.ends_at_ms)}" if self.ends_at_ms else ""
        return f"{self.role.value.lower()} with access to {', '.join(self.namespaces) or 'all namespaces'}{until}"


def parse_grant(name: str, role: Role | None, namespaces: Sequence[str]) -> Grant | None:
    """Validate a user's name and permissions. Return None if no permissions are given. Raises InvalidSpec."""
    problems = check_token_lists((), namespaces) or [
        FieldViolation("namespaces", f"{namespace[:70]!r} is not a valid namespace name")
        for namespace in namespaces
        if not NAME_PATTERN.fullmatch(namespace)
    ]
    if not NAME_PATTERN.fullmatch(name):
        problems.append(
            FieldViolation("name", "must be 1 to 63 lowercase letters or digits, with '.' or '-' between them")
        )
    if role in (Role.AGENT, Role.COORDINATOR) or (role is None and namespaces):
        problems.append(FieldViolation("role", "must be viewer, operator or admin"))
    if role is Role.ADMIN and namespaces:
        problems.append(FieldViolation("namespaces", "an admin cannot be restricted to namespaces"))
    if problems:
        raise InvalidSpec(problems)
    return Grant(role, tuple(sorted(set(namespaces)))) if role is not None else None


def get_user(view: View, name: str) -> IdentityRecord:
    user = find_user(view, name)
    if user is None:
        raise NotFound(
            f"user {name} does not exist or was revoked", hint="to add the user, create a sign-in link with a role"
        )
    return user


def require_user_unchanged(view: View, name: str) -> Precondition:
    entry = view.identities.get((_KIND, name))
    return Precondition(keys.identity(_KIND, name), entry.mod_revision if entry else 0)


def plan_user(view: View, name: str, grant: Grant, creator: str, now_ms: int) -> tuple[IdentityRecord, Change]:
    """Plan to add a user who has no certificate. Raises AlreadyExists or Conflict.

    The name of a revoked user can be reused. The certificates and sessions of the revoked user stay invalid.
    """
    if (existing := find_user(view, name)) is not None:
        raise AlreadyExists(
            f"user {name} already exists as {Grant.of(existing)}",
            hint="choose another name, or select the existing user without specifying a role",
        )
    if keys.identity(_KIND, name) in view.quarantined:
        raise Conflict(f"the identity record of user {name} cannot be read", hint="choose another name")
    records = (entry.record for entry in view.identities.values())
    if sum(record.console_only and not record.revoked_at_ms for record in records) >= CONSOLE_USERS_MAX:
        raise Conflict(f"the cluster has reached the limit of {CONSOLE_USERS_MAX} users", hint="revoke a user first")
    user = IdentityRecord(
        name=name,
        role=grant.role,
        namespaces=grant.namespaces,
        enrolled_at_ms=now_ms,
        enrolled_by=creator,
        console_only=True,
        access_ends_at_ms=grant.ends_at_ms,
    )
    created = _list_created_tokens(view, name, now_ms)
    invitations = _list_conflicting_invitations(view, name, grant, now_ms)
    revocations = _plan_revocations(view, name, [*created, *invitations], now_ms)
    return user, merge_changes(_plan_put(view, user), revocations)


def plan_role_change(view: View, name: str, grant: Grant, now_ms: int) -> Change | None:
    """Plan to change a user's permissions. Return None if they are unchanged. Raises NotFound or Conflict."""
    user = get_user(view, name)
    if Grant.of(user) == grant:
        return None
    changed = replace(user, role=grant.role, namespaces=grant.namespaces, access_ends_at_ms=grant.ends_at_ms)
    is_demotion = user.role is Role.ADMIN and grant.role is not Role.ADMIN
    created = _list_created_tokens(view, name, now_ms) if is_demotion else []
    invitations = _list_conflicting_invitations(view, name, grant, now_ms)
    revocations = _plan_revocations(view, name, [*created, *invitations], now_ms)
    change = merge_changes(_plan_put(view, changed), revocations)
    if has_expired(user, now_ms):  # An admin cannot list these sessions, so they must not become valid again.
        sessions = [session for session in list_sessions(view) if session.user == name]
        change = merge_changes(change, plan_session_deletion(view, sessions))
    if grant.role is Role.ADMIN:
        return merge_changes(change, plan_invitation_deletion(view, name, now_ms))
    if not is_demotion:
        return change
    admin_guard = guard_remaining_admin(view, user)
    if admin_guard is None:
        raise Conflict(
            f"cannot change the role of {name}, because no other admin has a certificate",
            hint="first enroll another admin with a token",
        )
    return merge_changes(change, Change(preconditions=admin_guard))


def _list_created_tokens(view: View, name: str, now_ms: int) -> list[str]:
    """Return the IDs of the join tokens with which a former admin could regain the admin role."""
    return [token.id for token in list_usable_tokens(view, now_ms) if token.created_by == f"{_KIND}/{name}"]


def _list_conflicting_invitations(view: View, name: str, grant: Grant, now_ms: int) -> list[str]:
    """Return the IDs of the invitations with which the user could replace `grant` with other permissions."""
    tokens = (token for token in list_usable_tokens(view, now_ms) if kind_of(token.role) is IdentityKind.PERSON)
    return [token.id for token in tokens if has_exact_name(token, name) and Grant.of(token) != grant]


def _plan_revocations(view: View, name: str, token_ids: Sequence[str], now_ms: int) -> Change:
    planned = (plan_token_revocation(view, token_id, now_ms)[1] for token_id in dict.fromkeys(token_ids))
    changes = [change for change in planned if change]
    if len(changes) > TOKEN_REVOCATIONS_MAX:
        raise Conflict(f"user {name} has {len(changes)} tokens that are still valid", hint="revoke them first")
    return merge_changes(*changes)


def _plan_put(view: View, user: IdentityRecord) -> Change:
    return Change(
        puts=(PutRecord(keys.identity(_KIND, user.name), user),),
        preconditions=(require_user_unchanged(view, user.name),),
        reason=f"store user {user.name} as {Grant.of(user)}",
    )
