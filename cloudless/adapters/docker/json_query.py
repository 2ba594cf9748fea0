"""Send a GET request to the Docker engine, and decode the JSON response.

Each container start needs several such queries. The Docker library would spend several times as much CPU time on each
query, and could not be cancelled.
"""

from __future__ import annotations

import json
from typing import Any

from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError
from cloudless.adapters.host.http_client import InvalidResponseError, connect_unix, fetch


async def query_json(host: str, target: str) -> Any:
    """Return the JSON document at `target`, which is an encoded path and query string. There is no timeout.

    `host` has the form `unix://PATH`. Raises EngineApiError or EngineUnavailableError.
    """
    unreachable = f"the Docker engine at {host} cannot be reached"
    try:
        status, body = await send_get(host, target)
        if status == 200:
            return json.loads(body)
    except OSError as error:
        raise EngineUnavailableError(f"{unreachable}: {error.strerror or error}") from error
    except InvalidResponseError as error:
        raise EngineUnavailableError(f"{unreachable}: it closed the connection") from error
    except ValueError as error:
        raise EngineUnavailableError(f"{unreachable}: its response is incomplete") from error
    raise EngineApiError(status, read_error_message(body) or f"HTTP status {status}")


async def send_get(host: str, target: str) -> tuple[int, bytes]:
    """Return the status and the body of the response. Raises OSError or ValueError."""
    return await fetch(connect_unix(host.removeprefix("unix://")), "GET", target, {"Host": "docker"})


def read_error_message(body: bytes) -> str:
    try:
        return str(json.loads(body)["message"])
    except (ValueError, KeyError, TypeError):
        return body.decode(errors="replace").strip()
