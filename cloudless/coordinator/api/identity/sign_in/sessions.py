"""The SignInService handlers for one-time links and sessions.

A link has its token in the URL fragment, which browsers and link previews do not send to any server.
"""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.identity.requested_grants import read_grant
from cloudless.coordinator.api.identity.sign_in.tokens import decrypt_token, encrypt_token, generate_token
from cloudless.coordinator.api.secrets.secret_store_preconditions import require_encryption
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request, with_puts
from cloudless.coordinator.identity.caller import (
    AuthenticatedCaller,
    current_actor,
    find_current_caller,
    is_viewer,
    manages_identities,
)
from cloudless.core.identity.session_lifecycle import (
    LINK_TTL_DEFAULT_S,
    LINK_TTL_MAX_S,
    build_link,
    build_session,
    plan_session,
)
from cloudless.core.identity.session_revocation import plan_revocation
from cloudless.core.identity.sessions import find_session, find_user, get_session, is_valid, list_sessions
from cloudless.core.identity.users import Grant, get_user, plan_user, require_user_unchanged
from cloudless.core.model import ConsoleSession, IdentityRecord
from cloudless.core.network.console.publication import find_console_origin
from cloudless.core.plan import Change, merge_changes
from cloudless.core.state import View
from cloudless.errors import AlreadyExists, Conflict, Denied, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc.v1 import sign_in_pb2 as pb

SIGN_IN_PAGE = "/console/sign-in.html"


class SessionHandlers:
    """Handle the RPCs that create links, and list and revoke sessions."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._issuer = context.issuer

    async def CreateSignInLink(self, request: pb.CreateSignInLinkRequest, context: Any) -> pb.CreateSignInLinkResponse:
        creator = _authorize_link(request)
        name, token = request.name or creator.caller.name, generate_token()
        if not 0 <= request.ttl_s <= LINK_TTL_MAX_S:
            raise InvalidSpec([FieldViolation("ttl_s", f"must be between 1 and {LINK_TTL_MAX_S} seconds (7 days)")])

        def decide(view: View) -> WriteDecision:
            require_encryption(view, "sign-in links")
            now_ms = self._access.clock.wall_ms()
            grant = read_grant(view, name, request, now_ms)
            if request.if_absent and find_user(view, name) is not None:
                raise AlreadyExists(
                    f"user {name} already exists", hint="choose another name, or create a new link for that user"
                )
            user, user_change = self._plan_user(view, name, grant, now_ms)
            session = build_session(view, user, token, now_ms, request.ttl_s or LINK_TTL_DEFAULT_S)
            parent = get_session(view, creator.session_token, now_ms) if creator.session_token else None
            link = build_link(session, creator.caller.name, parent)
            event = self._access.event("SignInLinkCreated", f"person/{name}", f"created sign-in link {link.id}")
            url = f"{find_console_origin(view)}{SIGN_IN_PAGE}#token={token}"
            answer = {"id": link.id, "expires_at_ms": link.expires_at_ms, "session_limit_ms": link.limit_ms}
            change = with_puts(merge_changes(user_change, plan_session(view, link)), event)
            return WriteDecision(change, {**answer, "url": encrypt_token(self._issuer, url)})

        # Another caller must not be able to obtain the link by repeating the request ID.
        content = f"{current_actor()}/{creator.session_id}/".encode() + serialize_request(request)
        # The reserved space is for the users who can free space.
        written = await self._access.write(request.options, content, decide, context, allow_low_space=not is_viewer())
        answer: dict[str, Any] = written.answer | {"url": decrypt_token(self._issuer, written.answer["url"])}
        return pb.CreateSignInLinkResponse(header=self._access.header(written.revision), user=name, **answer)

    def _plan_user(self, view: View, name: str, grant: Grant | None, now_ms: int) -> tuple[IdentityRecord, Change]:
        existing = find_user(view, name)
        if grant is None or (existing is not None and Grant.of(existing) == grant):
            return get_user(view, name), Change(preconditions=(require_user_unchanged(view, name),))
        user, change = plan_user(view, name, grant, current_actor(), now_ms)
        return user, with_puts(change, self._access.event("RoleGranted", f"person/{name}", str(grant)))

    async def ListSessions(self, request: pb.ListSessionsRequest, context: Any) -> pb.ListSessionsResponse:
        view = await self._access.read_view(request.read, context)
        now_ms = self._access.clock.wall_ms()
        visible = filter(_may_manage, list_sessions(view))
        sessions = [_to_message(session) for session in visible if is_valid(view, session, now_ms)]
        return pb.ListSessionsResponse(header=self._access.header(), sessions=sessions)

    async def RevokeSession(self, request: pb.RevokeSessionRequest, context: Any) -> pb.RevokeSessionResponse:
        def decide(view: View) -> WriteDecision:
            session = find_session(view, request.id)
            if session is None or not _may_manage(session):
                raise NotFound(f"session {request.id[:16]!r} does not exist", hint="it may already have been revoked")
            revocation = plan_revocation(view, [session], self._access.clock.wall_ms())
            message = revocation.describe(f"revoked session {session.id}")
            event = self._access.event("SessionRevoked", f"person/{session.user}", message)
            return WriteDecision(with_puts(revocation.change, event), {})

        content = serialize_request(request)
        written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
        return pb.RevokeSessionResponse(header=self._access.header(written.revision))


def _authorize_link(request: pb.CreateSignInLinkRequest) -> AuthenticatedCaller:
    creator = find_current_caller()
    if creator is None:
        raise Conflict("sign-in links require TLS, because a cluster without TLS has no users", hint="enable TLS first")
    if creator.caller.is_ci:
        raise Denied("a CI credential cannot sign in to the console", hint="sign in as a user")
    if not manages_identities() and (request.name not in ("", creator.caller.name) or request.role):
        raise Denied(
            "only admins can create a link for another user or grant a role",
            hint="omit the name and the role to create a link for yourself",
        )
    return creator


def _may_manage(session: ConsoleSession) -> bool:
    return manages_identities() or current_actor() == f"person/{session.user}"


def _to_message(session: ConsoleSession) -> pb.ConsoleSessionInfo:
    caller = find_current_caller()
    return pb.ConsoleSessionInfo(
        id=session.id,
        user=session.user,
        method="oidc" if session.account_id else "link",
        pending=session.pending,
        current=caller is not None and caller.session_id == session.id,
        created_at_ms=session.created_at_ms,
        created_by=session.created_by,
        expires_at_ms=session.expires_at_ms,
        address=session.address,
        user_agent=session.user_agent,
    )
