"""Request a page in a loop from a separate process, and print the number of responses by status.

Usage: looping_visitors.py URL HOST CONNECTIONS SECONDS COOKIE
"""

import asyncio
import json
import sys
import time
from collections import Counter

import aiohttp


async def count_statuses(url, headers, connections, duration_s):
    statuses = Counter()
    deadline = time.monotonic() + duration_s

    async def visit(client):
        while time.monotonic() < deadline:
            async with client.get(url, headers=headers) as response:
                await response.read()
                statuses[response.status] += 1

    async with aiohttp.ClientSession() as client:
        await asyncio.gather(*(visit(client) for _ in range(connections)))
    return statuses


if __name__ == "__main__":
    url, host, connections, duration_s, cookie = sys.argv[1:]
    headers = {"Host": host, "Cookie": cookie}
    print(json.dumps(asyncio.run(count_statuses(url, headers, int(connections), float(duration_s)))))
