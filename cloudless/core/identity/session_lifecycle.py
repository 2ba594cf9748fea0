"""Plan the creation, activation and deletion of console sessions.

A one-time link is a pending session. Using the link replaces its token in one conditional write, so only one browser
can use it. Each new session also deletes invalid sessions, so no controller is needed to bound their number.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.identity.access_expiry import require_unexpired
from cloudless.core.identity.sessions import (
    depends_on_parent,
    find_by_token,
    find_publication_ms,
    hash_token,
    is_valid,
    list_sessions,
    parse_session_id,
)
from cloudless.core.model import ConsoleSession, IdentityRecord
from cloudless.core.plan import Change, PutRecord, merge_changes
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.errors import Conflict, Unauthenticated

LINK_TTL_DEFAULT_S = 3_600
LINK_TTL_MAX_S = 7 * 86_400
LINK_SESSION_TTL_S = 7 * 86_400
OIDC_SESSION_TTL_S = 12 * 3_600
"""This limits how long a user keeps access after the provider has disabled the user's account."""
SESSIONS_MAX = 2_000
SESSIONS_PER_USER_MAX = 20
LINKS_PER_CREATOR_MAX = 100
"""This limits the links from all sessions of one user, so that a revocation fits in one transaction."""
CLEANUP_BATCH_SIZE = 30


def build_session(view: View, user: IdentityRecord, token: str, now_ms: int, ttl_s: int) -> ConsoleSession:
    """Raises Conflict if the console is not published, and Denied if the user's access has expired."""
    require_unexpired(user, now_ms)
    published_at_ms = find_publication_ms(view)
    if published_at_ms is None:
        raise Conflict(
            "the console is not published, so users cannot sign in with a link",
            hint="an admin can publish it in the console's settings or with `cloudless console publish HOST`",
        )
    return ConsoleSession(
        id=parse_session_id(token),
        token_hash=hash_token(token),
        user=user.name,
        user_enrolled_at_ms=user.enrolled_at_ms,
        published_at_ms=published_at_ms,
        created_at_ms=now_ms,
        expires_at_ms=now_ms + ttl_s * 1000,
    )


def build_link(session: ConsoleSession, creator: str, parent: ConsoleSession | None) -> ConsoleSession:
    """Turn a new session into a link. `parent` is the creator's session, or None if the creator has a certificate."""
    link = replace(session, pending=True, created_by=creator)
    if parent is None:
        return link
    limit_ms = parent.expires_at_ms
    return replace(link, parent_id=parent.id, limit_ms=limit_ms, expires_at_ms=min(link.expires_at_ms, limit_ms))


def plan_session(view: View, session: ConsoleSession) -> Change:
    """Plan to store a new session or link. Raises Conflict if a limit is reached."""
    valid: list[ConsoleSession] = []
    invalid: list[ConsoleSession] = []
    for existing in list_sessions(view):
        (valid if is_valid(view, existing, session.created_at_ms) else invalid).append(existing)
    deleted = [*invalid[:CLEANUP_BATCH_SIZE], *_select_evictions(valid, session)]
    change = Change(
        puts=(PutRecord(keys.console_session(session.id), session),),
        deletes=tuple(keys.console_session(existing.id) for existing in deleted),
        preconditions=tuple(record_unchanged(view, keys.console_session(record.id)) for record in (session, *deleted)),
        reason=f"create session {session.id} of user {session.user}",
    )
    return merge_changes(change, touch_session(view, session.parent_id)) if session.parent_id else change


def _select_evictions(valid: list[ConsoleSession], session: ConsoleSession) -> list[ConsoleSession]:
    """Select the user's oldest sessions, so that forgotten sessions never prevent a sign-in."""
    evicted = [existing for existing in valid if existing.user == session.user][: 1 - SESSIONS_PER_USER_MAX]
    hint = "revoke the sessions and links that are no longer needed"
    if evicted and depends_on_parent(session):  # the oldest session may be the parent
        raise Conflict(f"user {session.user} has reached the limit of {SESSIONS_PER_USER_MAX} sessions", hint=hint)
    links = [link for link in valid if link.pending and link.parent_id and link.created_by == session.created_by]
    if session.parent_id and len(links) >= LINKS_PER_CREATOR_MAX:
        raise Conflict(f"you have reached the limit of {LINKS_PER_CREATOR_MAX} unused links", hint=hint)
    if len(valid) - len(evicted) >= SESSIONS_MAX:
        raise Conflict(f"the cluster has reached the limit of {SESSIONS_MAX} sessions", hint=hint)
    return evicted


def get_link(view: View, token: str, now_ms: int) -> ConsoleSession:
    link = find_by_token(view, token, now_ms, pending=True)
    if link is None:
        raise Unauthenticated(
            "this sign-in link has already been used, has expired or is invalid", hint="ask an admin for a new link"
        )
    return link


def activate_link(link: ConsoleSession, token: str, now_ms: int) -> ConsoleSession:
    """Return the session that replaces a link. `token` is the new token, which must have the ID of the link."""
    expires_at_ms = now_ms + LINK_SESSION_TTL_S * 1000
    expires_at_ms = min(expires_at_ms, link.limit_ms or expires_at_ms)
    return replace(link, pending=False, token_hash=hash_token(token), created_at_ms=now_ms, expires_at_ms=expires_at_ms)


def plan_activation(view: View, session: ConsoleSession) -> Change:
    return Change(
        puts=(PutRecord(keys.console_session(session.id), session),),
        preconditions=(record_unchanged(view, keys.console_session(session.id)),),
        reason=f"use sign-in link {session.id} of user {session.user}",
    )


def plan_session_deletion(view: View, sessions: list[ConsoleSession]) -> Change:
    """Plan to delete sessions. Their join tokens and their links for other users stay valid."""
    return Change(
        deletes=tuple(keys.console_session(session.id) for session in sessions),
        preconditions=tuple(record_unchanged(view, keys.console_session(session.id)) for session in sessions),
        reason=f"delete {len(sessions)} console sessions",
    )


def plan_invitation_deletion(view: View, creator: str, now_ms: int) -> Change:
    """Plan to delete the unused links that a former admin created for other users. Raises Conflict.

    These links are invalid only while their creator is not an admin, so a promotion must delete them.
    """
    links = (link for link in list_sessions(view) if link.pending and now_ms < link.expires_at_ms)
    invitations = [link for link in links if link.created_by == creator and link.user != creator]
    if len(invitations) > LINKS_PER_CREATOR_MAX:
        raise Conflict(
            f"cannot make {creator} an admin, because {len(invitations)} earlier invitations would become valid again",
            hint="wait until the invitations have expired, or revoke the user and add the user again",
        )
    return plan_session_deletion(view, invitations)


def touch_session(view: View, session_id: str) -> Change:
    """Make the creation of a link or join token conflict with a concurrent revocation of the creator's session."""
    return Change(
        touches=(keys.console_session(session_id),),
        preconditions=(record_unchanged(view, keys.console_session(session_id)),),
    )
