"""Check whether the Docker engine is responsive. The check sends a single request on a dedicated connection.

The timeout is enforced by the socket in a worker thread, so a stalled event loop is not mistaken for an unresponsive
engine. The Docker library is not used, because it would have to be imported and to query the engine's version first.
"""

from __future__ import annotations

import errno
from contextlib import suppress
from http.client import HTTPException, RemoteDisconnected

from cloudless.adapters.docker.json_query import send_get
from cloudless.adapters.host.http_client import get_blocking

_LINE_BYTES_MAX = 200
_LOCAL_RESOURCE_ERRORS = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS)


def ping_engine(host: str, timeout_s: float) -> str | None:
    """Ping the Docker engine. Return "" if the engine responds in time, or an error message otherwise.

    `host` has the form `unix://PATH`. This call blocks. Return None if this process lacks the resources to send the
    request, in which case the state of the engine is unknown.
    """
    try:
        with get_blocking(host.removeprefix("unix://"), "docker", "/_ping", timeout_s) as response:
            if response.status == 200:
                return ""
            line = f"HTTP/{response.version / 10} {response.status} {response.reason}"
    except RemoteDisconnected:
        return f"the Docker engine at {host} cannot be reached: it closed the connection"
    except HTTPException as error:
        line = str(error)
    except TimeoutError:
        return f"the Docker engine at {host} is not responding"
    except OSError as error:
        if error.errno in _LOCAL_RESOURCE_ERRORS:
            return None
        return f"the Docker engine at {host} cannot be reached: {error.strerror or error}"
    line = line.encode("latin-1")[:_LINE_BYTES_MAX].decode(errors="replace").strip()
    return f"the Docker engine at {host} cannot be reached: it responded with {line!r}"


async def request_version(host: str) -> bool:
    """Request the engine's version, and wait without a timeout until the engine responds or the connection fails.
    Return whether the request succeeded.
    """
    with suppress(OSError, ValueError):
        status, _ = await send_get(host, "/version")
        return status == 200
    return False
