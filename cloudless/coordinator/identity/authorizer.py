"""Authenticate, authorize and audit every API call.

The transport has already verified the client certificate against the trusted CAs. This module maps the certificate to a
caller, validates the caller against its identity record, and evaluates the access rules. A stream is checked when it
opens and again for each message in either direction, so it is terminated if the caller is revoked, expires or acts for
another identity. A session of the published console takes the place of a certificate, and passes the same checks.

Before the cluster state is loaded, coordinators are authenticated by their certificates alone, and only for the calls
that they need in order to start.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.pki.certificate import Peer, read_peer
from cloudless.coordinator.identity.caller import AuthenticatedCaller, find_current_caller, set_current_caller
from cloudless.coordinator.identity.request_attributes import MANIFESTS, find_facts
from cloudless.coordinator.workers.manifest_cache import ReadManifests, clear_manifest_cache, parse_inline, read_once
from cloudless.core.identity.access_rules import find_rule
from cloudless.core.identity.authorization import (
    NO_FACTS,
    Allowed,
    Caller,
    Forbidden,
    allows_unenrolled_coordinator,
    authenticate,
    authenticate_without_state,
    authorize,
    authorize_method,
    expects_initial_members,
    has_expired,
    needs_facts,
)
from cloudless.core.identity.identity_uri import Identity, IdentityKind
from cloudless.core.identity.sessions import authenticate_session, parse_session_id
from cloudless.core.model import IdentityRecord, Role
from cloudless.core.state import View
from cloudless.core.state.preview_catalog import list_accessible
from cloudless.errors import BadCredentials, Denied, Unauthenticated, Unavailable
from cloudless.ports import Clock

DenialCallback = Callable[[str, str, str, str], None]
"""A callback that receives the subject, actor, method and reason of each denied call."""
CERTIFICATE_KEY = "x509_pem_cert"
SESSION_KEY = "console_session"
"""The key of a session token in a call's auth context. Only the HTTP API sets it."""
SESSION_STALENESS_MAX_S = 30.0
"""This limits how long a revoked session keeps its streams on a coordinator that is cut off from the quorum."""


class Authorizer:
    """Authenticates and authorizes the calls to one server.

    `find_view` returns None until the state is loaded. Without TLS, callers cannot be identified, so `auth_disabled`
    allows every call. That mode is intended for loopback addresses. `on_ci_use` receives the name of the CI credential
    for each call that a credential authenticates. `describe_startup` returns a suffix for the error of a call that
    arrives before the state is loaded.
    """

    def __init__(
        self,
        find_view: Callable[[], View | None],
        find_cluster_id: Callable[[], str],
        *,
        on_denied: DenialCallback = lambda subject, actor, method, reason: None,
        on_ci_use: Callable[[str], None] = lambda name: None,
        auth_disabled: bool = False,
        clock: Clock | None = None,
        read_manifests: ReadManifests = parse_inline,
        get_staleness_s: Callable[[], float] = lambda: 0.0,
        describe_startup: Callable[[], str] = lambda: "",
    ) -> None:
        self._find_view, self._find_cluster_id, self._on_denied, self._auth_disabled = (
            find_view,
            find_cluster_id,
            on_denied,
            auth_disabled,
        )
        self._on_ci_use = on_ci_use
        self._clock = clock or SystemClock()
        self._read_manifests = read_manifests
        self._get_staleness_s = get_staleness_s
        self._describe_startup = describe_startup

    def enter(self, method: str, context: Any) -> None:
        """Authenticate the caller and check that the caller may invoke the API method. Raises Unauthenticated or
        Denied.

        Call this first, in the task that serves the call.
        """
        set_current_caller(None)
        clear_manifest_cache()
        if self._auth_disabled:
            return
        authenticated = self._identify(method, context)
        set_current_caller(authenticated)
        caller = authenticated.caller if authenticated is not None else None
        if caller is not None and caller.is_ci:
            self._on_ci_use(caller.name)
        self._enforce(authorize_method(caller, method), method, caller, context)

    async def read(self, method: str, message: Any) -> None:
        """Parse a request's manifest so that its namespaces can be authorized. This is only done for callers that are
        restricted to certain namespaces. Raises any parse error.
        """
        authenticated = find_current_caller()
        if method in MANIFESTS and authenticated is not None and needs_facts(authenticated.caller, method):
            await read_once(self._read_manifests, message.manifest, authenticated.caller.subject)

    def check(self, method: str, message: Any, context: Any) -> None:
        """Check that the caller may access the objects named in a request or stream message. Raises Unauthenticated or
        Denied.

        If `message` is None, for example before a response on a long-lived stream, only the caller's identity is
        checked again.
        """
        authenticated = find_current_caller()
        if self._auth_disabled or authenticated is None:
            return
        record = self._find_record(authenticated.peer) if authenticated.peer is not None else None
        facts = None
        if message is not None and needs_facts(authenticated.caller, method):
            facts = find_facts(method, message)
        is_valid = (
            record is not None and record is authenticated.record and not has_expired(record, self._clock.wall_ms())
        )
        if is_valid and facts in (None, NO_FACTS):
            return  # fast path for most stream messages: the record is unchanged and there is nothing new to authorize
        if authenticated.peer is None:
            caller = self._authenticate_session(authenticated.session_token).caller
        else:
            caller = self._authenticate_peer(authenticated.peer, method, context)
        if message is not None and needs_facts(caller, method):
            facts = facts or find_facts(method, message)
            self._enforce(authorize(caller, method, facts), method, caller, context)
        if caller != authenticated.caller:
            self._enforce(authorize(caller, method), method, caller, context)
            _require_same_visibility(authenticated.caller, caller)
        authenticated.caller = caller
        authenticated.record = record

    def _identify(self, method: str, context: Any) -> AuthenticatedCaller | None:
        """Return the authenticated caller, or None if the caller is anonymous.

        For public methods, an invalid certificate is treated as anonymous instead of being rejected.
        """
        auth_context = context.auth_context()
        if SESSION_KEY in auth_context:
            return self._authenticate_session(auth_context[SESSION_KEY][0].decode())
        pem = find_certificate(auth_context)
        rule = find_rule(method)
        if pem is None:
            return None
        try:
            peer = read_peer(pem)
            return AuthenticatedCaller(
                self._authenticate_peer(peer, method, context, audit=rule is None or not rule.anyone), peer
            )
        except (BadCredentials, Unauthenticated, Unavailable) as error:
            if rule is not None and rule.anyone:
                return None
            if not isinstance(error, BadCredentials):
                raise
            raise self._deny(Forbidden(error.message, known=False), method, "", context) from error

    def _authenticate_session(self, token: str) -> AuthenticatedCaller:
        view = self._find_view()
        if view is None:
            raise Unavailable("this coordinator has not loaded the cluster state yet", hint="try again shortly")
        if self._get_staleness_s() > SESSION_STALENESS_MAX_S:
            raise Unavailable(
                "this coordinator cannot verify your session, because it has lost contact with the quorum",
                hint="try again shortly",
            )
        caller = _add_previews(view, authenticate_session(view, token, self._clock.wall_ms()))
        return AuthenticatedCaller(caller, None, session_id=parse_session_id(token), session_token=token)

    def _find_record(self, peer: Peer) -> IdentityRecord | None:
        """Return the caller's identity record. Return None if the record does not exist or the cluster state is not
        loaded.
        """
        view = self._find_view()
        entry = view.identities.get((peer.identity.kind.value, peer.identity.name)) if view is not None else None
        return entry.record if entry is not None else None

    def _authenticate_peer(self, peer: Peer, method: str, context: Any, *, audit: bool = True) -> Caller:
        identity, view, rule = peer.identity, self._find_view(), find_rule(method)
        if view is None and identity.cluster_id == self._find_cluster_id():
            early = authenticate_without_state(identity, rule)
            if early is None:
                raise Unavailable(
                    "this coordinator cannot authenticate callers, because it has not loaded the cluster state yet"
                    + self._describe_startup(),
                    hint="try again shortly or use another coordinator; if the error persists, run `cloudless "
                    "cluster doctor`",
                )
            return early
        record, now_ms = self._find_record(peer), self._clock.wall_ms()
        is_new_member = record is None and allows_unenrolled_coordinator(view, rule, now_ms)
        if record is None and not is_new_member:
            self._defer_initial_member(identity, view)
        result = authenticate(
            identity, self._find_cluster_id(), record, peer.key_hash, allow_unenrolled=is_new_member, now_ms=now_ms
        )
        if isinstance(result, Caller):
            return _add_previews(view, result)
        if not audit:
            raise Unauthenticated(result.reason, hint=result.hint)
        raise self._deny(result, method, identity.subject, context)

    def _defer_initial_member(self, identity: Identity, view: View | None) -> None:
        """Ask a calling coordinator to retry later if the cluster was just bootstrapped. The caller's identity may not
        be registered yet. This raises a retryable Unavailable error.
        """
        ours = identity.kind is IdentityKind.COORDINATOR and identity.cluster_id == self._find_cluster_id()
        if ours and view is not None and expects_initial_members(view, self._clock.wall_ms()):
            raise Unavailable(
                f"caller {identity.subject} has no identity record yet",
                hint="try again shortly; the cluster is new, and its coordinators are still registering",
            )

    def _enforce(self, decision: Allowed | Forbidden, method: str, caller: Caller | None, context: Any) -> None:
        if isinstance(decision, Forbidden):
            raise self._deny(decision, method, caller.subject if caller else "", context)

    def _deny(self, decision: Forbidden, method: str, actor: str, context: Any) -> Denied | Unauthenticated:
        self._on_denied(
            actor or f"address/{peer_address(context)}",
            actor,
            method if " " in method else method.rpartition(".")[2],
            decision.reason,
        )
        kind = Denied if decision.known else Unauthenticated
        return kind(decision.reason, hint=decision.hint).with_reason(decision.reason_code)


def _add_previews(view: View | None, caller: Caller) -> Caller:
    if view is None or not caller.namespaces:
        return caller
    return replace(caller, previews=tuple(preview.namespace for preview in list_accessible(view, caller.namespaces)))


def _require_same_visibility(previous: Caller, caller: Caller) -> None:
    """Close a stream whose contents were filtered for the caller's previous permissions."""
    hint = "open the stream again"
    if caller.namespaces != previous.namespaces:
        raise Unavailable(f"the namespace permissions of caller {caller.subject} have changed", hint=hint)
    if caller.role is Role.VIEWER or previous.role is Role.ADMIN:
        raise Unavailable(f"the role of caller {caller.subject} has changed", hint=hint)


def find_certificate(auth_context: Mapping[str, Sequence[bytes]]) -> bytes | None:
    """Return the client certificate of a gRPC peer in PEM format, or None if the peer did not present a certificate."""
    certificates = auth_context.get(CERTIFICATE_KEY) or ()
    return bytes(certificates[0]) if certificates else None


def peer_address(context: Any) -> str:
    """Return the caller's address without the port. For example, `ipv4:10.0.0.1:4711` becomes `10.0.0.1`."""
    peer = str(context.peer() or "")
    kind, _, rest = peer.partition(":")
    if kind == "ipv4":
        return rest.rpartition(":")[0]
    if kind == "ipv6":
        return rest.replace("%5B", "[").replace("%5D", "]").rpartition(":")[0].strip("[]")
    return kind or "unknown"
