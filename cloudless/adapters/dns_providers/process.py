"""Call a DNS provider in a subprocess, so that its library takes no memory in the coordinator and cannot hang it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from cloudless.adapters.worker_process import start_worker
from cloudless.core.model import DnsZone
from cloudless.core.network.public_dns.record_sets import RecordSet, Replacement
from cloudless.errors import Unavailable

TIMEOUT_S = 60.0


async def update_zone(
    zone: DnsZone, secret: str, transactions: Mapping[str, Sequence[Replacement]]
) -> tuple[list[RecordSet], dict[str, str]]:
    """Apply the transactions, and then read the zone. Return its records, and the error of each failed transaction.

    Raises Unavailable if the zone cannot be read.
    """
    settings = zone.settings
    login = {"zone": zone.name, "server": settings.server, "key_name": settings.key_name, "secret": secret}
    response = await _run_worker({"provider": settings.provider, "login": login, "transactions": transactions})
    if "error" in response:
        raise Unavailable(response["error"])
    records = [RecordSet(name, kind, tuple(sorted(values)), *rest) for name, kind, values, *rest in response["records"]]
    return records, response["errors"]


async def _run_worker(request: dict[str, Any]) -> dict[str, Any]:
    process = await start_worker(f"{__package__}.worker", "DNS provider")
    try:
        async with asyncio.timeout(TIMEOUT_S):
            output, _ = await process.communicate(json.dumps(request).encode())
        return dict(json.loads(output))
    except TimeoutError as error:
        raise Unavailable(f"the DNS provider did not respond within {TIMEOUT_S:g} seconds") from error
    except ValueError as error:
        raise Unavailable(f"the DNS provider process failed with exit code {process.returncode}") from error
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
