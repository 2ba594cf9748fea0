"""Authenticate the sessions and one-time links of the published console.

A token has the form `ID.SECRET`, and the store contains only its hash. Like a certificate, a session only identifies a
user, whose identity record holds the permissions. A session is also bound to one enrollment of that user, one
publication of the console and one OIDC provider. Removing any of these invalidates the session permanently, without a
write to the session.
"""

from __future__ import annotations

import hashlib
import hmac

from cloudless.core.identity.authorization import Caller, has_expired
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.model import ConsoleSession, IdentityRecord, OidcProvider, PublishedConsole, Role
from cloudless.core.state.cluster_view import View, find_record, list_records
from cloudless.errors import Unauthenticated


def hash_token(token: str) -> str:
    return hashlib.sha256(token.encode(errors="replace")).hexdigest()


def parse_session_id(token: str) -> str:
    return token.partition(".")[0]


def find_user(view: View, name: str) -> IdentityRecord | None:
    """Return the identity record of a user, or None if the user is unknown or revoked."""
    entry = view.identities.get((IdentityKind.PERSON.value, name))
    return entry.record if entry is not None and not entry.record.revoked_at_ms else None


def find_provider(view: View) -> OidcProvider | None:
    return find_record(view, OidcProvider)


def find_publication_ms(view: View) -> int | None:
    """Return when the console was published at its current host, or None if the console is private."""
    console = find_record(view, PublishedConsole)
    return console.published_at_ms if console is not None else None


def find_session(view: View, session_id: str) -> ConsoleSession | None:
    return find_record(view, ConsoleSession, session_id)


def list_sessions(view: View) -> list[ConsoleSession]:
    """Return all stored sessions and links, oldest first. The list includes invalid sessions."""
    return sorted(list_records(view, ConsoleSession), key=lambda session: (session.created_at_ms, session.id))


def is_valid(view: View, session: ConsoleSession, now_ms: int) -> bool:
    user = find_user(view, session.user)
    if user is None or user.enrolled_at_ms != session.user_enrolled_at_ms or has_expired(user, now_ms):
        return False
    if now_ms >= session.expires_at_ms or session.published_at_ms != find_publication_ms(view):
        return False
    if session.account_id:
        provider = find_provider(view)
        return provider is not None and provider.uid == session.provider_uid
    if depends_on_parent(session):
        parent = find_session(view, session.parent_id)
        return parent is not None and is_valid(view, parent, now_ms)
    if session.pending and session.created_by != session.user:
        creator = find_user(view, session.created_by)
        return creator is not None and creator.role is Role.ADMIN and creator.enrolled_at_ms <= session.created_at_ms
    return True


def depends_on_parent(session: ConsoleSession) -> bool:
    """Return whether another session of the same user created this session, which must not outlive its creator."""
    return bool(session.parent_id) and session.created_by == session.user


def find_by_token(view: View, token: str, now_ms: int, *, pending: bool = False) -> ConsoleSession | None:
    """Return the valid session for a token. If `pending` is true, return the unused link for the token instead."""
    session = find_session(view, parse_session_id(token))
    if session is None or session.pending != pending or not hmac.compare_digest(session.token_hash, hash_token(token)):
        return None
    return session if is_valid(view, session, now_ms) else None


def get_session(view: View, token: str, now_ms: int) -> ConsoleSession:
    """Return the valid session for a token. Raises Unauthenticated."""
    session = find_by_token(view, token, now_ms)
    if session is None:
        raise Unauthenticated("your session has expired or was revoked", hint="sign in again")
    return session


def authenticate_session(view: View, token: str, now_ms: int) -> Caller:
    """Return the user of a session, with the user's current permissions. Raises Unauthenticated."""
    user = view.identities[IdentityKind.PERSON.value, get_session(view, token, now_ms).user].record
    return Caller(user.name, user.role, user.namespaces)
