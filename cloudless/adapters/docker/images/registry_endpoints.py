"""Connect to a registry with the Docker engine's mirrors, proxies, certificates and list of insecure registries."""

from __future__ import annotations

import ipaddress
import socket
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import requests
from requests.adapters import HTTPAdapter
from requests.utils import get_environ_proxies, should_bypass_proxies

from cloudless.core.tasks.image_name import DOCKER_HUB

CERTIFICATES_DIR = Path("/etc/docker/certs.d")
REQUEST_TIMEOUT_S = 6.0
_DOCKER_HUB_URL = "https://registry-1.docker.io"
_NEVER_PROXIED = "localhost,127.0.0.0/8,::1"

EngineInfo = Mapping[str, Any]
"""The engine's response to `GET /info`."""


class PlaintextLoginError(requests.RequestException):
    """A request would have sent the credentials of an HTTPS registry without TLS."""


class Endpoint(NamedTuple):
    url: str
    is_insecure: bool = False
    is_mirror: bool = False


def list_endpoints(info: EngineInfo, registry: str) -> list[Endpoint]:
    """Return the endpoints in the order in which the engine tries them. This may block on a DNS query."""
    config = info.get("RegistryConfig") or {}
    if registry == DOCKER_HUB:
        urls = (url.rstrip("/") for url in config.get("Mirrors") or ())
        mirrors = (Endpoint(url, _is_insecure(config, urlsplit(url).netloc), is_mirror=True) for url in urls)
        return [*mirrors, Endpoint(_DOCKER_HUB_URL)]
    if _is_insecure(config, registry):
        return [Endpoint(f"{scheme}://{registry}", is_insecure=True) for scheme in ("https", "http")]
    return [Endpoint(f"https://{registry}")]


def open_session(info: EngineInfo, endpoint: Endpoint) -> requests.Session:
    session, adapter = requests.Session(), _EngineAdapter(info, endpoint)
    session.trust_env = False  # A .netrc file would replace the registry login.
    session.mount("https://", adapter)
    session.mount("http://", adapter)
    return session


class _EngineAdapter(HTTPAdapter):
    """Applies the settings to every request, including redirects and token requests."""

    def __init__(self, info: EngineInfo, endpoint: Endpoint) -> None:
        super().__init__()
        self._info = info
        self._endpoint = endpoint

    def build_connection_pool_key_attributes(self, *args: Any, **kwargs: Any) -> Any:
        host, pool = super().build_connection_pool_key_attributes(*args, **kwargs)
        return host, {**pool, "ssl_context": _build_tls_context(self._endpoint)} if host["scheme"] == "https" else pool

    def send(self, request: requests.PreparedRequest, *_: Any, **__: Any) -> requests.Response:
        is_downgrade = self._endpoint.url.startswith("https:") and urlsplit(str(request.url)).scheme != "https"
        if is_downgrade and "Authorization" in request.headers:
            raise PlaintextLoginError
        proxies = _select_proxies(self._info, str(request.url))
        return super().send(request, timeout=REQUEST_TIMEOUT_S, verify=not self._endpoint.is_insecure, proxies=proxies)


def _select_proxies(info: EngineInfo, url: str) -> dict[str, str]:
    proxy = info.get("HttpsProxy" if url.startswith("https:") else "HttpProxy")
    if not proxy or should_bypass_proxies(url, f"{_NEVER_PROXIED},{info.get('NoProxy') or ''}"):
        return {}
    # The engine masks the password of a proxy, so only the agent's environment can supply it.
    return (get_environ_proxies(url) if "@" in proxy else {}) or {"all": proxy}


def _build_tls_context(endpoint: Endpoint) -> ssl.SSLContext:
    context, directory = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), CERTIFICATES_DIR / urlsplit(endpoint.url).netloc
    if endpoint.is_insecure:
        context.check_hostname = False
        return context
    context.load_default_certs()
    for authority in sorted(directory.glob("*.crt")):
        context.load_verify_locations(authority)
    for certificate in sorted(directory.glob("*.cert")):
        context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    return context


def _is_insecure(config: Mapping[str, Any], registry: str) -> bool:
    if (index := (config.get("IndexConfigs") or {}).get(registry)) is not None:
        return not index.get("Secure", True)
    networks = [ipaddress.ip_network(cidr, strict=False) for cidr in config.get("InsecureRegistryCIDRs") or ()]
    try:
        entries = socket.getaddrinfo(urlsplit(f"//{registry}").hostname, None) if networks else []
    except (OSError, ValueError):  # A proxy may still be able to resolve the name.
        return False
    return any(ipaddress.ip_address(entry[4][0]) in network for entry in entries for network in networks)
