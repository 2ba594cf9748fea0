"""Check the health of an etcd member through its HTTP gateway. The existence of the process is not enough, because it
may be suspended or hung.

The probe requests the maintenance status. The member serves it from local state, so it also works on learners and after
quorum is lost, but the request must pass through both etcd's HTTP server and its gRPC server. A member that has just
started does not respond until it has reached a quorum once.

Each probe uses a new connection, so a frozen member costs one timeout and leaks no resources.
"""

from __future__ import annotations

import asyncio
import ssl
from urllib.parse import urlsplit

from cloudless.adapters.host.http_client import connect_tcp, fetch
from cloudless.etcd.flags import TlsFiles


async def is_responsive(url: str, tls: TlsFiles | None, timeout_s: float) -> bool:
    """Return whether the etcd member at `url` responds to a status request within `timeout_s`."""
    parts = urlsplit(url)
    headers = {"Host": parts.netloc, "Content-Type": "application/json"}
    try:
        async with asyncio.timeout(timeout_s):
            connected = await connect_tcp(parts.hostname or "", parts.port or 0, _ssl_context(tls))
            status, _ = await fetch(connected, "POST", "/v3/maintenance/status", headers, b"{}")
            return status == 200
    except (OSError, ValueError):
        return False


def _ssl_context(tls: TlsFiles | None) -> ssl.SSLContext | None:
    if tls is None:
        return None
    context = ssl.create_default_context(cafile=tls.ca_file)
    context.load_cert_chain(tls.cert_file, tls.key_file)
    return context
