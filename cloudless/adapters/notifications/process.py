"""Run one subprocess for each delivery.

Apprise therefore takes no memory in the coordinator, and a delivery that hangs can be killed. The URL is passed on
standard input, so it does not appear in the process list.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from dataclasses import asdict

from cloudless.adapters.worker_process import start_worker
from cloudless.core.monitoring.notifications.messages import Message
from cloudless.errors import FieldViolation, InvalidSpec, Unavailable

TIMEOUT_S = 30.0
START_TIMEOUT_S = 90.0
"""The start has its own timeout, so that a slow start does not abort a request that the service has accepted."""


async def identify_service(url: str) -> str:
    """Return the name of the service of an Apprise URL without sending anything. Raises InvalidSpec or Unavailable."""
    response = await _run_worker({"action": "identify", "url": url}, TIMEOUT_S, TIMEOUT_S)
    if "error" in response:
        raise InvalidSpec(
            [FieldViolation("url", response["error"])],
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
    process = await start_worker(f"{__package__}.worker", "notification")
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
