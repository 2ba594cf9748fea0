"""The setup that `test_proxy_changes` shares with other test modules."""

import asyncio
import itertools
import shutil
from collections import Counter
from contextlib import asynccontextmanager

import aiohttp

from tests.processes.proxy.rig import HOST, route
from tests.waiting import until

APP = route("app.test", allow_http=True)


@asynccontextmanager
async def load(node):
    """POST all the while, by every kind of connection; yield how the requests ended."""
    ends, numbers, over = Counter(), itertools.count(), asyncio.Event()

    async def post(kind, url):
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=kind == "fresh")) as client:
            while not over.is_set():
                try:
                    async with client.post(**node.aim(url), data=str(next(numbers))) as answer:
                        await answer.read()
                        ends[kind, answer.status] += 1
                except aiohttp.ClientError as error:
                    ends[kind, repr(error)] += 1
                await asyncio.sleep(0.01)

    async def post_from_afar():
        while not over.is_set():
            reader, writer = await asyncio.open_connection(HOST, node.http)
            await asyncio.sleep(0.1)  # as long as a request takes around the world
            writer.write(b"POST / HTTP/1.0\r\nHost: app.test\r\nContent-Length: 0\r\n\r\n")
            ends["afar", int((await reader.read())[9:12] or 0)] += 1
            writer.close()

    async def post_by_http2():
        words = f"-sk --http2 --noproxy * -d h2 --rate 100/s --resolve app.test:{node.https}:{HOST}".split()
        words += ["-w", "%{stderr}%{http_code} ", f"https://app.test:{node.https}/[1-50]"]
        while shutil.which("curl") and not over.is_set():
            pipe = asyncio.subprocess.PIPE
            curl = await asyncio.create_subprocess_exec("curl", *words, stdout=pipe, stderr=pipe)
            ends.update(("h2", int(code)) for code in (await curl.communicate())[1].split() if code.isdigit())

    posts = (post(kind, f"{scheme}://app.test/") for kind in ("kept", "fresh") for scheme in ("http", "https"))
    clients = asyncio.gather(*posts, post_from_afar(), post_by_http2())
    try:
        await until(lambda: ends)
        yield ends
    finally:
        over.set()
        await clients
