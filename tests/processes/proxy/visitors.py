"""Send HTTPS requests from a separate process, so that the client does not slow down the agent under test."""

import asyncio
import json
import resource
import sys
import time

import aiohttp


async def send_requests(url, count, per_s, body_bytes):
    """Return the status and the duration of each request."""

    async def visit(number):
        await asyncio.sleep(number / per_s)
        started_s = time.monotonic()
        async with client.request("POST" if body else "GET", url, data=body, **options) as response:
            return response.status, time.monotonic() - started_s

    body = b"x" * body_bytes or None
    options = {"headers": {"Host": "app.test"}, "ssl": False, "server_hostname": "app.test"}
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0, force_close=True)) as client:
        return await asyncio.gather(*map(visit, range(count)))


if __name__ == "__main__":
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(files_max, 65_536), files_max))
    json.dump(asyncio.run(send_requests(sys.argv[1], *map(int, sys.argv[2:]))), sys.stdout)
