"""The `/auth/` endpoints of the published console, which set and delete its cookies.

Only POST requests from the console's own origin change anything. The OIDC callback is a cross-site navigation, so it
only redirects to the sign-in page, which then posts the provider's response.
"""

from __future__ import annotations

import json
from contextlib import suppress
from urllib.parse import parse_qsl, urlencode, urlsplit

from cloudless.adapters.http.messages import JSON, HttpRequest, HttpResponse
from cloudless.coordinator.api.identity.sign_in.browser import (
    ATTEMPT_TTL_S,
    BrowserSignIn,
    Device,
    NewSession,
    WaitingAccount,
)
from cloudless.coordinator.api.identity.sign_in.provider import CALLBACK_PATH
from cloudless.coordinator.api.identity.sign_in.sessions import SIGN_IN_PAGE
from cloudless.core.identity.sessions import find_provider
from cloudless.errors import FieldViolation, InvalidSpec, NotFound, TooLarge

SESSION_COOKIE = "__Host-cloudless-session"
ATTEMPT_COOKIE = "__Host-cloudless-oidc"
BODY_BYTES_MAX = 16_384
_CALLBACK_PARAMETERS = ("code", "state", "iss", "error", "error_description")


async def serve_sign_in(sign_in: BrowserSignIn, request: HttpRequest) -> HttpResponse:
    device = Device(request.caller.address, request.headers.get("user-agent", ""))
    match request.verb, request.path:
        case "GET", "/auth/methods":
            provider = find_provider(sign_in.view)
            return _respond({"oidcHost": urlsplit(provider.issuer).netloc if provider else ""})
        case "POST", "/auth/link/preview":
            link = await sign_in.inspect_link((await _read_fields(request)).get("token", ""))
            return _respond({"user": link.user})
        case "POST", "/auth/link":
            token, retry_key = (await _read_fields(request)).get("token", ""), request.headers.get("idempotency-key")
            return _respond_to_sign_in(await sign_in.use_link(token, device, retry_key or ""))
        case "POST", "/auth/oidc/start":
            url, attempt = await sign_in.start_oidc()
            return _respond({"url": url}, _build_cookie(ATTEMPT_COOKIE, attempt, ATTEMPT_TTL_S))
        case "GET", path if path == CALLBACK_PATH:
            fragment = urlencode([pair for pair in parse_qsl(request.query) if pair[0] in _CALLBACK_PARAMETERS])
            return HttpResponse(303, "", headers={"Location": f"{SIGN_IN_PAGE}#{fragment}"})
        case "POST", "/auth/oidc/finish":
            attempt, callback = read_cookie(request, ATTEMPT_COOKIE), await _read_fields(request)
            return _respond_to_sign_in(await sign_in.finish_oidc(attempt, callback, device))
        case "POST", "/auth/sign-out":
            await sign_in.sign_out(read_cookie(request, SESSION_COOKIE))
            return _respond({}, _build_cookie(SESSION_COOKIE, "", 0))
    raise NotFound(f"{request.verb[:20]} {request.path[:200]} does not exist")


def read_cookie(request: HttpRequest, name: str) -> str:
    """Return the value of a cookie, or "" if the cookie is missing or ambiguous.

    Applications on sibling subdomains can set other cookies, including malformed cookies and names that start with
    Unicode whitespace. The name must therefore match exactly, and the other cookies are not parsed.
    """
    cookies = (cookie.strip(" ").partition("=") for cookie in request.headers.get("cookie", "").split(";"))
    values = [value for cookie_name, _, value in cookies if cookie_name == name]
    return values[0] if len(values) == 1 else ""


async def _read_fields(request: HttpRequest) -> dict[str, str]:
    body = await request.read()
    if len(body) > BODY_BYTES_MAX:
        raise TooLarge(f"the body of a sign-in request must be at most {BODY_BYTES_MAX} bytes")
    with suppress(ValueError, RecursionError):
        fields = json.loads(body)
        if isinstance(fields, dict) and all(isinstance(value, str) for value in fields.values()):
            return fields
    raise InvalidSpec([FieldViolation("body", "must be a JSON object whose values are strings")])


def _respond_to_sign_in(result: NewSession | WaitingAccount) -> HttpResponse:
    if isinstance(result, WaitingAccount):
        return _respond({"waitingAccountId": result.id}, _build_cookie(ATTEMPT_COOKIE, "", 0))
    return _respond({}, _build_cookie(SESSION_COOKIE, result.token, result.ttl_s))


def _build_cookie(name: str, value: str, ttl_s: int) -> str:
    return f"{name}={value}; Max-Age={ttl_s}; Path=/; Secure; HttpOnly; SameSite=Strict"


def _respond(document: dict[str, str], cookie: str = "") -> HttpResponse:
    return HttpResponse(200, json.dumps(document) + "\n", JSON, {"Set-Cookie": cookie} if cookie else {})
