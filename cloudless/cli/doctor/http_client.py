"""Fetch a page from a coordinator over HTTP, using the caller's credentials if TLS is enabled."""

from __future__ import annotations

import ssl
from http import HTTPStatus

import urllib3

from cloudless.adapters.pki.client_certificate import load_client_certificate
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.core.identity.identity_uri import ANY_COORDINATOR
from cloudless.etcd.web_requests import describe_failure
from cloudless.ports import Credentials


def fetch_text(
    address: str, path: str, timeout_s: float, bytes_max: int, credentials: Credentials | None = None
) -> str:
    """Fetch `http(s)://address/path` and return at most `bytes_max` bytes of the response body.

    Proxy settings in the environment are ignored, because they are meant for internet access. `timeout_s` applies to
    each socket operation. Raises OSError if the request fails, and ValueError if the status is not 200.
    """
    try:
        with (
            _open_pool(address, credentials) as pool,
            pool.request("GET", path, timeout=timeout_s, retries=False, preload_content=False) as response,
        ):
            text = response.read(bytes_max).decode(errors="replace")
    except urllib3.exceptions.HTTPError as error:
        raise OSError(f"the request for {path} to {address} failed: {describe_failure(error)}") from error
    if response.status != HTTPStatus.OK:
        raise ValueError(f"the request for {path} failed with status {response.status}: {text[:200].strip()}")
    return text


def _open_pool(address: str, credentials: Credentials | None) -> urllib3.HTTPConnectionPool:
    host, port = split_address(address)
    if credentials is None:
        return urllib3.HTTPConnectionPool(host, port)
    context = _client_context(credentials)
    return urllib3.HTTPSConnectionPool(host, port, ssl_context=context, server_hostname=ANY_COORDINATOR)


def _client_context(credentials: Credentials) -> ssl.SSLContext:
    context = ssl.create_default_context(cadata=credentials.roots_pem.decode())
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    load_client_certificate(context, credentials)
    return context
