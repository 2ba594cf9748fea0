"""Read the digest of a tag with a HEAD request. ORAS performs the authentication.

The Docker engine has no such call: it always downloads the manifest, which registries count as a pull.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import NamedTuple

import requests
from docker.auth import resolve_repository_name
from oras.auth import get_auth_backend

from cloudless.adapters.docker.images.registry_endpoints import (
    Endpoint,
    EngineInfo,
    PlaintextLoginError,
    list_endpoints,
    open_session,
)
from cloudless.core.tasks.image_name import DOCKER_HUB, normalize_image, registry_of
from cloudless.core.tasks.registry_digests import DIGEST
from cloudless.errors import TemporaryError

THREADS_MAX = 8
_INDEX_TYPES = ("application/vnd.oci.image.index.v1+json", "application/vnd.docker.distribution.manifest.list.v2+json")
_IMAGE_TYPES = ("application/vnd.oci.image.manifest.v1+json", "application/vnd.docker.distribution.manifest.v2+json")
_ACCEPT = ", ".join(_INDEX_TYPES + _IMAGE_TYPES)
"""Without the index types, a registry returns the digest of one platform."""
THREADS = ThreadPoolExecutor(THREADS_MAX, "tag-lookup")  # A slow registry must not block the agent's other threads.

Credentials = Mapping[str, str]


class TagDigest(NamedTuple):
    digest: str
    is_index: bool


async def look_up_tag(info: EngineInfo, image: str, credentials: Credentials) -> TagDigest:
    """Raises TemporaryError. Viewers see its message, so it quotes no credentials, URLs or responses."""
    return await asyncio.get_running_loop().run_in_executor(THREADS, _try_endpoints, info, image, credentials)


def _try_endpoints(info: EngineInfo, image: str, credentials: Credentials) -> TagDigest:
    registry, reason = registry_of(image), ""
    for endpoint in list_endpoints(info, registry):
        try:
            response = _send_head(info, endpoint, image, {} if endpoint.is_mirror else credentials)
        except PlaintextLoginError:
            reason = "requests credentials over plain HTTP, so they were not sent; use HTTPS for its token server"
            if endpoint.is_mirror:
                continue
            break
        except (OSError, ValueError, AttributeError) as error:  # ORAS does not validate challenges and tokens.
            reason = _describe_error(error)
            continue
        digest = response.headers.get("Docker-Content-Digest", "")
        if response.status_code == HTTPStatus.OK and DIGEST.fullmatch(digest):
            return TagDigest(digest, response.headers.get("Content-Type", "").startswith(_INDEX_TYPES))
        reason = _describe_status(response.status_code, registry, credentials)
        if not endpoint.is_mirror:
            break
    raise TemporaryError(f"registry {registry} {reason}")


def split_reference(image: str) -> tuple[str, str]:
    """Return the repository of an image in its registry, and its digest or else its tag."""
    tagged, _, digest = image.partition("@")
    name, _, tag = normalize_image(tagged).rpartition(":")
    _, repository = resolve_repository_name(name)
    is_official = registry_of(image) == DOCKER_HUB and "/" not in repository
    return f"library/{repository}" if is_official else repository, digest or tag


def _send_head(info: EngineInfo, endpoint: Endpoint, image: str, credentials: Credentials) -> requests.Response:
    repository, tag = split_reference(image)
    url = f"{endpoint.url}/v2/{repository}/manifests/{tag}"
    with open_session(info, endpoint) as session, send_request(session, "HEAD", url, credentials) as response:
        return response


def send_request(session: requests.Session, method: str, url: str, credentials: Credentials) -> requests.Response:
    """Authenticate if the registry requires it. The caller must close the response, whose body is not read yet."""
    headers = {"Accept": _ACCEPT}
    response = session.request(method, url, headers=headers, stream=True)
    uses_token = response.headers.get("WWW-Authenticate", "").lower().startswith("bearer")
    # After a redirect to another host, that host sends the challenge. It may get a token, but not the login.
    password = None if session.should_strip_auth(url, response.url) else credentials.get("password")
    if response.status_code != HTTPStatus.UNAUTHORIZED or not (uses_token or password):
        return response
    response.close()
    backend = get_auth_backend("token" if uses_token else "basic", session)
    if password:
        backend.set_basic_auth(credentials.get("username", ""), password)
    headers, is_authenticated = backend.authenticate_request(response, headers)
    return session.request(method, response.url, headers=headers, stream=True) if is_authenticated else response


def _describe_status(status: int, registry: str, credentials: Credentials) -> str:
    match status:
        case HTTPStatus.OK:
            return "does not return a digest for HEAD requests"
        case HTTPStatus.UNAUTHORIZED | HTTPStatus.FORBIDDEN:
            cause = (
                "needs a password instead of an identity token" if "identitytoken" in credentials else "denies access"
            )
            return f"{cause}; run `cloudless registry login {registry}`"
        case HTTPStatus.NOT_FOUND:
            return "no longer has this tag"
        case HTTPStatus.TOO_MANY_REQUESTS if not credentials:
            return f"has applied its rate limit; run `cloudless registry login {registry}`, or try again later"
        case HTTPStatus.TOO_MANY_REQUESTS:
            return "has applied its rate limit; try again later"
    return f"returns HTTP status {status}"


def _describe_error(error: Exception) -> str:
    match error:
        case requests.exceptions.SSLError():
            return "fails the TLS handshake; check its certificate and the files in /etc/docker/certs.d"
        case requests.exceptions.ProxyError():
            return "is unreachable through Docker's proxy"
        case requests.Timeout():
            return "does not respond"
        case requests.ConnectionError():
            return "is unreachable"
        case requests.RequestException() | ValueError() | AttributeError():
            return "returns an invalid response"
    return "has unreadable or invalid files in /etc/docker/certs.d"
