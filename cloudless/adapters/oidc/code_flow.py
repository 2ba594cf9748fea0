"""Run the OIDC authorization code flow with Authlib. All functions block.

Authlib verifies the signature, issuer, audience, lifetime and nonce of the ID token. The provider's tokens are
discarded after the sign-in.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

import requests
from authlib.common.errors import AuthlibBaseError
from authlib.integrations.base_client import BaseApp, FrameworkIntegration, OAuth2Mixin, OpenIDMixin
from authlib.integrations.requests_client import OAuth2Session
from joserfc.errors import JoseError

from cloudless.errors import Unauthenticated, Unavailable

REQUEST_TIMEOUT_S = 5.0
SUBJECT_LENGTH_MAX = 255
ERROR_LENGTH_MAX = 200
_ENDPOINTS = ("authorization_endpoint", "token_endpoint", "jwks_uri")
_OPTIONAL_METADATA = (
    "userinfo_endpoint",
    "id_token_signing_alg_values_supported",
    "token_endpoint_auth_methods_supported",
)
_UNSUPPORTED_ALGORITHMS = ("HS256", "HS384", "HS512", "none")
_RESPONSE_ERRORS = (AuthlibBaseError, JoseError, ValueError, KeyError, TypeError)


class _Application(OAuth2Mixin, OpenIDMixin, BaseApp):
    client_cls = OAuth2Session


def discover(issuer: str) -> dict[str, Any]:
    """Download and validate the provider's discovery document. Raises Unavailable."""
    _require_https("issuer", issuer)
    url = f"{issuer.rstrip('/')}/.well-known/openid-configuration"
    try:
        response = requests.get(url, timeout=REQUEST_TIMEOUT_S, allow_redirects=False)
        if response.status_code != 200:
            raise Unavailable(f"the OIDC provider returned HTTP status {response.status_code} for {url}")
        document = dict(response.json())
    except (requests.RequestException, ValueError, TypeError) as error:
        raise Unavailable(f"cannot read {url}: {_describe_failure(error)}") from error
    if "{tenantid}" in str(document.get("issuer")):
        raise Unavailable(
            f"the issuer {issuer!r} serves several Microsoft Entra tenants; replace `common` or `organizations` in "
            "the URL with your tenant ID"
        )
    if document.get("issuer") != issuer:
        reported = str(document.get("issuer"))[:ERROR_LENGTH_MAX]
        raise Unavailable(f"the OIDC provider reports the issuer {reported!r} instead of {issuer!r}")
    for name in _ENDPOINTS:
        _require_https(name, str(document.get(name)))
    _require_https("userinfo_endpoint", str(document.get("userinfo_endpoint") or issuer))
    _require_public_key_signatures(document.get("id_token_signing_alg_values_supported"))
    return {name: document[name] for name in ("issuer", *_ENDPOINTS, *_OPTIONAL_METADATA) if document.get(name)}


def start(metadata: Mapping[str, Any], client_id: str, redirect_uri: str) -> dict[str, str]:
    """Return the `url` of the provider's sign-in page, and a new `state`, `nonce` and `code_verifier`."""
    return _build_application(metadata, client_id, "").create_authorization_url(redirect_uri)


def finish(
    metadata: Mapping[str, Any], client_id: str, secret: str, redirect_uri: str, attempt: Mapping[str, str], code: str
) -> dict[str, Any]:
    """Exchange an authorization code for verified claims. Raises Unauthenticated or Unavailable."""
    application = _build_application(metadata, client_id, secret)
    try:
        token = application.fetch_access_token(redirect_uri, code=code, code_verifier=attempt["code_verifier"])
        verified = application.parse_id_token(token, attempt["nonce"], {"aud": {"essential": True, "value": client_id}})
    except requests.RequestException as error:
        raise Unavailable(f"the request to the OIDC provider failed: {_describe_failure(error)}") from error
    except _RESPONSE_ERRORS as error:
        raise Unauthenticated(
            f"the sign-in at the OIDC provider failed: {str(error)[:ERROR_LENGTH_MAX]}",
            hint="try again; if the error persists, ask an admin to check the client ID and secret",
        ) from error
    claims = dict(verified or {})
    subject = claims.get("sub")
    if not isinstance(subject, str) or not 0 < len(subject) <= SUBJECT_LENGTH_MAX or not subject.isprintable():
        raise Unauthenticated("the OIDC provider did not return an ID token with a valid subject")
    if "email" not in claims:  # the profile is only displayed, so a sign-in does not depend on it
        with suppress(requests.RequestException, *_RESPONSE_ERRORS):
            return {**application.userinfo(token={**token, "userinfo": claims}), **claims}
    return claims


def _build_application(metadata: Mapping[str, Any], client_id: str, secret: str) -> _Application:
    supported = metadata.get("token_endpoint_auth_methods_supported", ["client_secret_basic"])
    method = "client_secret_basic" if "client_secret_basic" in supported else "client_secret_post"
    options = {
        "scope": "openid profile email",
        "code_challenge_method": "S256",
        "token_endpoint_auth_method": method if secret else "none",
        "default_timeout": REQUEST_TIMEOUT_S,
    }
    framework = FrameworkIntegration("cloudless")
    return _Application(framework, client_id=client_id, client_secret=secret, client_kwargs=options, **metadata)


def _require_public_key_signatures(algorithms: object) -> None:
    if isinstance(algorithms, list) and algorithms and all(name in _UNSUPPORTED_ALGORITHMS for name in algorithms):
        raise Unavailable(
            f"the OIDC provider signs ID tokens with {algorithms[0]}, but cloudless needs a public-key algorithm such "
            "as RS256; in Authentik, select a signing key in the provider's settings"
        )


def _require_https(name: str, url: str) -> None:
    with suppress(ValueError):
        parts = urlsplit(url)
        is_local = parts.scheme == "http" and parts.hostname in ("localhost", "127.0.0.1", "::1")
        if parts.hostname and parts.username is None and (parts.scheme == "https" or is_local):
            return
    raise Unavailable(f"the {name} of the OIDC provider must be an https:// URL without credentials")


def _describe_failure(error: Exception) -> str:
    if isinstance(error, requests.exceptions.SSLError):
        return "the server's TLS certificate could not be verified; for a private CA, set REQUESTS_CA_BUNDLE"
    if isinstance(error, requests.ConnectionError | requests.Timeout):
        return "the server is not reachable from the coordinator"
    return "the server's response is invalid"
