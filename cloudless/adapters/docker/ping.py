"""Whether an engine answers at all, by one request on a connection of its own.

Only the engine's own time counts. The socket keeps that time, in a thread, so an event loop that is held up is not
taken for a silent engine. The library is not used: it has to be loaded and to ask for the engine's version first.
"""

from __future__ import annotations

import errno
import socket

_REQUEST = b"GET /_ping HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n"
_LINE_BYTES_MAX = 200
_OWN_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS)


def find_fault(host: str, timeout_s: float) -> str | None:
    """Return why the engine at `host` (`unix://PATH`) gives no sign of life in time, "" if it does. Blocks.

    None: this process lacks the means to ask, which says nothing of the engine.
    """
    try:
        status = _read_status(host.removeprefix("unix://"), timeout_s)
    except TimeoutError:
        return f"the Docker engine at {host} does not answer"
    except OSError as error:
        if error.errno in _OWN_SHORTAGES:
            return None
        return f"the Docker engine at {host} cannot be reached: {error.strerror or error}"
    if not status:
        return f"the Docker engine at {host} cannot be reached: it closes the connection"
    if status.split()[1:2] != ["200"]:
        return f"the Docker engine at {host} cannot be reached: it answers {status!r}"
    return ""


def _read_status(path: str, timeout_s: float) -> str:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout_s)
        connection.connect(path)
        connection.sendall(_REQUEST)
        with connection.makefile("rb") as answer:
            return answer.readline(_LINE_BYTES_MAX).decode(errors="replace").strip()
