"""Fetch a page from a coordinator over HTTP, using the caller's credentials if TLS is enabled."""

from __future__ import annotations

import http.client
import ssl

from cloudless.adapters.pki.client_certificate import load_client_certificate
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.core.identity.identity_uri import ANY_COORDINATOR
from cloudless.ports import Credentials


def fetch_text(
    address: str, path: str, timeout_s: float, bytes_max: int, credentials: Credentials | None = None
) -> str:
    """Fetch `http(s)://address/path` and return at most `bytes_max` bytes of the response body.

    Proxy settings in the environment are ignored, because they are meant for internet access. `timeout_s` applies to
    each socket operation. Raises OSError if the connection fails, and ValueError if the response is not an HTTP 200
    response.
    """
    host, port = split_address(address)
    connection = http.client.HTTPConnection(host, port, timeout=timeout_s)
    try:
        connection.connect()
        if credentials is not None:
            connection.sock = _client_context(credentials).wrap_socket(connection.sock, server_hostname=ANY_COORDINATOR)
        connection.request("GET", path)
        response = connection.getresponse()
        text = response.read(bytes_max).decode(errors="replace")
        if response.status != http.client.OK:
            raise ValueError(f"the request for {path} failed with status {response.status}: {text[:200].strip()}")
        return text
    except http.client.HTTPException as error:
        raise ValueError(f"{address} did not send a valid HTTP response: {error!r}") from error
    finally:
        connection.close()


def _client_context(credentials: Credentials) -> ssl.SSLContext:
    context = ssl.create_default_context(cadata=credentials.roots_pem.decode())
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    load_client_certificate(context, credentials)
    return context
