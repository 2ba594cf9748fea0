"""Run one subprocess for each delivery.

Apprise therefore takes no memory in the coordinator, and a delivery that hangs can be killed. The URL is passed on
standard input, so it does not appear in the process list.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from cloudless import __file__ as package_file
from cloudless.core.notifications.messages import Message
from cloudless.errors import InvalidSpec, Problem, Unavailable

TIMEOUT_S = 30.0
START_TIMEOUT_S = 90.0
"""The start has its own timeout, so that a slow start does not abort a request that the service has accepted."""
_INHERITED_VARIABLES = frozenset(
    "HTTP_PROXY HTTPS_PROXY NO_PROXY SSL_CERT_FILE SSL_CERT_DIR REQUESTS_CA_BUNDLE LD_LIBRARY_PATH".split()
)


async def identify_service(url: str) -> str:
    """Return the name of the service of an Apprise URL without sending anything. Raises InvalidSpec or Unavailable."""
    response = await _run_worker({"action": "identify", "url": url}, TIMEOUT_S, TIMEOUT_S)
    if "error" in response:
        raise InvalidSpec(
            [Problem("url", response["error"])],
            hint="see docs/guides/notifications.md for the URL formats; for a generic webhook, use jsons://HOST/PATH",
        )
    return response["service"]


async def deliver(
    url: str, message: Message | None, timeout_s: float = TIMEOUT_S, start_timeout_s: float = START_TIMEOUT_S
) -> None:
    """Send a message, or a heartbeat if `message` is None. Raises Unavailable, whose text omits the URL."""
    request = {"action": "heartbeat"} if message is None else {"action": "notify", **asdict(message)}
    response = await _run_worker({**request, "url": url}, timeout_s, start_timeout_s)
    if "error" in response:
        raise Unavailable(response["error"])


async def _run_worker(request: dict[str, str], timeout_s: float, start_timeout_s: float) -> dict[str, str]:
    process = await _start_worker()
    assert process.stdin is not None
    slow_start = "the coordinator's host is overloaded: the notification process did not start"
    try:
        process.stdin.write(json.dumps(request).encode())
        process.stdin.close()
        early_response = await _read_response(process, start_timeout_s, slow_start)
        return early_response or await _read_response(process, timeout_s, "the request did not finish")
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def _read_response(process: asyncio.subprocess.Process, timeout_s: float, failure: str) -> dict[str, str]:
    assert process.stdout is not None
    try:
        async with asyncio.timeout(timeout_s):
            try:
                return json.loads(await process.stdout.readline())
            except ValueError as error:
                raise Unavailable(f"the notification process failed with exit code {await process.wait()}") from error
    except TimeoutError as error:
        raise Unavailable(f"{failure} within {timeout_s:.0f} seconds") from error


async def _start_worker() -> asyncio.subprocess.Process:
    paths = [*filter(os.path.isabs, sys.path), str(Path(package_file).parents[1])]
    inherited = {name: value for name, value in os.environ.items() if name.upper() in _INHERITED_VARIABLES}
    try:
        return await asyncio.create_subprocess_exec(
            sys.executable,
            *("-I", "-S", "-c", f"import sys; sys.path += {paths!r}; from {__package__}.worker import main; main()"),
            stdin=PIPE,
            stdout=PIPE,
            stderr=DEVNULL,
            cwd="/",
            start_new_session=True,  # do not share the coordinator's Ctrl-C or its raised priority
            env={"PATH": os.defpath, "LC_ALL": "C.UTF-8", **inherited},
        )
    except OSError as error:
        raise Unavailable(f"cannot start the notification process: {error}") from error
