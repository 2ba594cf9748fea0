"""Verify registry credentials from the local machine, as `docker login` does.

::

    GET /v2/  ─┬─ 200: no authentication is required
               ├─ 401 Basic: repeat the request with the credentials
               └─ 401 Bearer: get a token from the named server with the credentials, then repeat with the token

This follows "Token Authentication" in the distribution specification. A registry can name any token server, so the
password is sent only to servers in the registry's domain, over TLS. Without TLS, it never leaves the local machine.
"""

from __future__ import annotations

import base64
import json
import re
from urllib.parse import urlencode, urlsplit

from urllib3.exceptions import HTTPError

from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import Denied
from cloudless.etcd.web_requests import describe_failure, find_proxy, send_get

TIMEOUT_S = 5.0
TOKEN_BYTES_MAX = 1024 * 1024
_HOSTS = {"docker.io": "registry-1.docker.io"}
_LOCAL = re.compile(r"localhost|127(\.\d+){3}|::1")
_PARAMETER = re.compile(r'(\w+)="([^"]*)"')


def check_login(registry: str, username: str, password: str) -> str:
    """Verify credentials against a registry. Return "" if they are accepted, or the reason why they cannot be verified.

    Raises Denied if the registry rejects the credentials.
    """
    host = _HOSTS.get(registry, registry)
    schemes = ("https", "http") if _is_local(urlsplit(f"//{host}").hostname or "") else ("https",)
    first_error = ""
    for scheme in schemes:
        try:
            return _check(f"{scheme}://{host}/v2/", registry, username, password)
        except (OSError, HTTPError, ValueError) as error:
            first_error = first_error or describe_failure(error)
    return f"the registry is not reachable from this machine: {escape_controls(first_error)}"


def _check(url: str, registry: str, username: str, password: str) -> str:
    status, challenge, _ = _http_get(url)
    if status != 401:
        return _describe_status(status)
    authorization = "Basic " + base64.b64encode(f"{username}:{password}".encode()).decode()
    kind, parameters = challenge.partition(" ")[0].lower(), dict(_PARAMETER.findall(challenge))
    if kind == "bearer":
        realm = parameters.get("realm", "")
        if not is_trusted_token_server(realm, url):
            return (
                "the registry delegates authentication to an untrusted token server "
                f"({escape_controls(realm)[:200] or 'unnamed'}), so the password was not sent"
            )
        query = {
            "account": username,
            "client_id": "cloudless",
            **{k: parameters[k] for k in ("service",) if k in parameters},
        }
        status, _, body = _http_get(f"{realm}{'&' if '?' in realm else '?'}{urlencode(query)}", authorization)
        if status != 200:
            return _check_status(status, registry)
        token = _read_token(body)
        if not token:
            return "the registry's token server did not return a token"
        authorization = f"Bearer {token}"
    elif kind != "basic":
        return "the registry requires an unsupported authentication scheme"
    return _check_status(_http_get(url, authorization)[0], registry)


def is_trusted_token_server(realm: str, registry_url: str) -> bool:
    """Return whether it is safe to send registry credentials to a token server. The server must be on the registry's
    host or domain.
    """
    server, registry = urlsplit(realm), urlsplit(registry_url)
    host, registry_host = server.hostname or "", registry.hostname or ""
    if not host or "@" in server.netloc or "\\" in realm:
        return False
    if _is_local(host) or _is_local(registry_host):
        return _is_local(host) and _is_local(registry_host) and server.scheme in ("http", "https")
    if server.scheme != "https":
        return False
    parent = registry_host.partition(".")[2]
    domain = parent if "." in parent else registry_host
    is_name = not registry_host.rpartition(".")[2].isdigit()
    return host == registry_host or (is_name and "." in domain and f".{host}".endswith(f".{domain}"))


def _is_local(host: str) -> bool:
    return _LOCAL.fullmatch(host) is not None


def _check_status(status: int, registry: str) -> str:
    if status in (401, 403):
        raise Denied(
            f"registry {registry} rejected the user name and password",
            hint="many registries require an access token as the password; to save the credentials without "
            "verifying them, pass --no-check",
        )
    return _describe_status(status)


def _describe_status(status: int) -> str:
    return "" if status == 200 else f"the registry responded with HTTP status {status}"


def _read_token(body: bytes) -> str:
    """Return the token in a token server's response, or "" if there is no token. Raises ValueError."""
    parsed = json.loads(body)
    token = (parsed.get("token") or parsed.get("access_token")) if isinstance(parsed, dict) else ""
    return token if isinstance(token, str) and token.isascii() and token.isprintable() else ""


def _http_get(url: str, authorization: str = "") -> tuple[int, str, bytes]:
    """Send a GET request and return the status code, the authentication challenge and the response body."""
    headers = {"Authorization": authorization} if authorization else {}
    # A proxy for plain HTTP could read the password, and a redirect could send it to another server.
    proxy = find_proxy(url) if url.startswith("https://") else ""
    with send_get(url, proxy, headers=headers, timeout=TIMEOUT_S, allow_redirects=False) as response:
        challenge = _choose_challenge(response.raw.headers.getlist("WWW-Authenticate"))
        return response.status_code, challenge, response.raw.read(TOKEN_BYTES_MAX)


def _choose_challenge(challenges: list[str]) -> str:
    """Select an authentication scheme from a registry's WWW-Authenticate challenges. Bearer is preferred over Basic."""
    supported = [
        challenge for kind in ("bearer ", "basic") for challenge in challenges if challenge.lower().startswith(kind)
    ]
    return (supported or challenges or [""])[0]
