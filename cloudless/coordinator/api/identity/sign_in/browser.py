"""Sign browsers in and out. These operations are not RPCs, because their results are cookies.

The state, nonce and PKCE verifier of an OIDC attempt are encrypted with the cluster key and kept in a cookie. Any
coordinator can therefore finish an attempt, and starting an attempt stores nothing.
"""

from __future__ import annotations

import hmac
import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from cloudless.adapters.oidc.client import OidcClient
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.identity.sign_in.provider import find_redirect_uri
from cloudless.coordinator.api.identity.sign_in.tokens import decrypt_token, encrypt_token, generate_token
from cloudless.coordinator.api.state_access import WriteDecision, with_puts
from cloudless.coordinator.identity.secret_encryption import decrypt_value
from cloudless.core import keys
from cloudless.core.identity import session_lifecycle as lifecycle
from cloudless.core.identity.oidc_accounts import build_account, find_account, plan_account, sanitize_label
from cloudless.core.identity.sessions import find_by_token, find_provider, hash_token
from cloudless.core.identity.users import get_user
from cloudless.core.model import ConsoleSession, OidcProvider
from cloudless.core.plan import Change, PutRecord, merge_changes
from cloudless.core.state import View
from cloudless.errors import Conflict, Unauthenticated, Unavailable
from cloudless.rpc.v1.common_pb2 import WriteOptions

ATTEMPT_TTL_S = 600
REFRESH_TIMEOUT_S = 3.0


@dataclass(frozen=True, slots=True)
class Device:
    """The browser that signs in."""

    address: str
    user_agent: str


@dataclass(frozen=True, slots=True)
class NewSession:
    token: str = field(repr=False)
    ttl_s: int


@dataclass(frozen=True, slots=True)
class WaitingAccount:
    """An authenticated OIDC account that has no role."""

    id: str


class BrowserSignIn:
    """Exchanges one-time links and OIDC authorization codes for sessions."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._issuer = context.issuer
        self._oidc = OidcClient()
        self.clock = context.access.clock

    @property
    def view(self) -> View:
        return self._access.view

    async def refresh_state(self) -> None:
        """Wait for the sessions and links that other coordinators have just written. Raises Unavailable."""
        await self._access.replica.linearize(timeout_s=REFRESH_TIMEOUT_S)

    async def inspect_link(self, link_token: str) -> ConsoleSession:
        await self.refresh_state()
        return lifecycle.get_link(self.view, link_token, self.clock.wall_ms())

    async def use_link(self, link_token: str, device: Device, retry_key: str = "") -> NewSession:
        """Exchange a link for a session. A browser that lost the response can retry with the same `retry_key`."""

        def decide(view: View) -> WriteDecision:
            now_ms = self.clock.wall_ms()
            link = lifecycle.get_link(view, link_token, now_ms)
            token = generate_token(link.id)
            session = _with_device(lifecycle.activate_link(link, token, now_ms), device)
            change = lifecycle.plan_activation(view, session)
            return self._decide_sign_in(change, session, token, f"a link from {link.created_by}")

        # Request IDs are logged, so the ID must not reveal the key with which the session can be retrieved.
        request_id = hash_token(f"{link_token}/{retry_key}") if retry_key else ""
        return self._to_session(await self._write(decide, request_id))

    async def sign_out(self, token: str) -> None:
        def decide(view: View) -> WriteDecision:
            session = find_by_token(view, token, self.clock.wall_ms())
            if session is None:
                return WriteDecision(None, {})
            event = self._build_event("SignedOut", session, f"signed out of session {session.id}")
            return WriteDecision(with_puts(lifecycle.plan_session_deletion(view, [session]), event), {})

        await self._write(decide)

    async def start_oidc(self) -> tuple[str, str]:
        """Return the URL of the provider's sign-in page and the encrypted attempt."""
        provider = self._get_provider()
        attempt = await self._oidc.start(provider.issuer, provider.client_id, find_redirect_uri(self.view))
        url = attempt.pop("url")
        attempt["expires_at_ms"] = self.clock.wall_ms() + ATTEMPT_TTL_S * 1000
        return url, self._issuer.get_cluster_key().encrypt(json.dumps(attempt).encode(), _label(provider)).hex()

    async def finish_oidc(
        self, encrypted_attempt: str, callback: Mapping[str, str], device: Device
    ) -> NewSession | WaitingAccount:
        """Finish an attempt. `callback` contains the query parameters with which the provider returned the browser."""
        provider = self._get_provider()
        attempt = self._decrypt_attempt(provider, encrypted_attempt, callback)
        if not callback.get("code"):
            reason = sanitize_label(callback.get("error_description") or callback.get("error"))
            raise Unauthenticated(f"the OIDC provider rejected the sign-in: {reason or 'no reason given'}")
        secret = decrypt_value(self._issuer, provider.secret, keys.OIDC_PROVIDER).decode() if provider.secret else ""
        claims = await self._oidc.finish(
            provider.issuer, provider.client_id, secret, find_redirect_uri(self.view), attempt, callback["code"]
        )
        answer = await self._write(lambda view: self._decide_oidc(view, provider, claims, device))
        return WaitingAccount(answer["waiting"]) if "waiting" in answer else self._to_session(answer)

    def _decrypt_attempt(self, provider: OidcProvider, encrypted: str, callback: Mapping[str, str]) -> dict[str, Any]:
        with suppress(ValueError, Unavailable):
            attempt = json.loads(self._issuer.unseal(bytes.fromhex(encrypted), _label(provider)))
            if (
                hmac.compare_digest(attempt["state"].encode(), callback.get("state", "").encode())
                and callback.get("iss", provider.issuer) == provider.issuer
                and self.clock.wall_ms() < attempt["expires_at_ms"]
            ):
                return attempt
        raise Unauthenticated("this sign-in has expired or was started in another browser", hint="sign in again")

    def _decide_oidc(
        self, view: View, provider: OidcProvider, claims: Mapping[str, object], device: Device
    ) -> WriteDecision:
        now_ms, token = self.clock.wall_ms(), generate_token()
        account = build_account(view, provider.issuer, claims, now_ms)
        if not account.user:
            is_stored = account == find_account(view, account.id)
            return WriteDecision(None if is_stored else plan_account(view, account), {"waiting": account.id})
        user = get_user(view, account.user)
        session = lifecycle.build_session(view, user, token, now_ms, lifecycle.OIDC_SESSION_TTL_S)
        session = replace(_with_device(session, device), account_id=account.id, provider_uid=provider.uid)
        # Writing the account makes a concurrent deletion of the account retry and include this session.
        change = merge_changes(plan_account(view, account), lifecycle.plan_session(view, session))
        return self._decide_sign_in(change, session, token, "single sign-on")

    def _decide_sign_in(self, change: Change, session: ConsoleSession, token: str, method: str) -> WriteDecision:
        event = self._build_event("SignedIn", session, f"started session {session.id} with {method}")
        answer = {"token": encrypt_token(self._issuer, token), "expires_at_ms": session.expires_at_ms}
        return WriteDecision(with_puts(change, event), answer)

    def _build_event(self, kind: str, session: ConsoleSession, message: str) -> PutRecord:
        subject = f"person/{session.user}"
        return self._access.event(kind, subject, message, actor=subject)

    def _to_session(self, answer: Mapping[str, Any]) -> NewSession:
        ttl_s = (answer["expires_at_ms"] - self.clock.wall_ms()) // 1000
        return NewSession(decrypt_token(self._issuer, answer["token"]), ttl_s)

    async def _write(self, decide: Callable[[View], WriteDecision], request_id: str = "") -> dict[str, Any]:
        options = WriteOptions(request_id=request_id)
        return (await self._access.write(options, b"sign-in", decide, None, allow_low_space=True)).answer

    def _get_provider(self) -> OidcProvider:
        provider = find_provider(self.view)
        if provider is None:
            raise Conflict("single sign-on is not configured", hint="ask an admin for a sign-in link")
        return provider


def _with_device(session: ConsoleSession, device: Device) -> ConsoleSession:
    return replace(session, address=device.address, user_agent=sanitize_label(device.user_agent))


def _label(provider: OidcProvider) -> str:
    return f"a sign-in attempt at OIDC provider {provider.uid}"
