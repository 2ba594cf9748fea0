"""Requests of every protocol wait through a gap, and are then delivered once."""

import asyncio
import socket
import struct
import time
from dataclasses import replace

import aiohttp
import grpc
import pytest

from cloudless.core.model import RouteProtocol
from tests.processes.proxy.hold_fixtures import APP, NO_TASK, count_held, hold, start_gap, timed, web
from tests.processes.proxy.rig import HOST, route
from tests.waiting import until

pytestmark = pytest.mark.integration


async def post_by_http2(node, body):
    words = f"-sk --http2 --noproxy * --resolve app.test:{node.https}:{HOST} -o /dev/null".split()
    words += ["-d", body, "-w", "%{http_version} %{http_code}", f"https://app.test:{node.https}/"]
    curl = await asyncio.create_subprocess_exec("curl", *words, stdout=asyncio.subprocess.PIPE)
    try:
        return (await curl.communicate())[0].decode()
    except asyncio.CancelledError:
        curl.kill()
        await curl.wait()
        raise


async def in_chunks(text):
    for start in range(0, len(text), 10_000):
        yield text[start : start + 10_000].encode()


async def test_requests_and_handshakes_are_delivered_once_and_whole(node):
    new = await start_gap(node)
    bodies = ['{"a": "{system.os} \\{ \0 é"}', "a" * 65_536, "b" * 100_000, "c" * 900_000]
    async with aiohttp.ClientSession() as client:
        held = await hold(
            node,
            client.ws_connect(**node.aim("https://app.test/ws")),
            post_by_http2(node, "h2"),
            node.ask("http://app.test/page?query=1", headers={"Cookie": "a=b"}),
            node.ask("http://app.test/", in_chunks("d" * 200_000)),
            node.ask("http://app.test/", "continued", {"Expect": "100-continue"}),
            *(node.ask("https://app.test/", body) for body in bodies),
        )
        assert (await node.ask("http://app.test/.well-known/cloudless/health")).status == 200
        await node.apply(web([new]))
        websocket, http2, page, *posts = await held
        await websocket.send_str("port?")
        assert await websocket.receive_str() == str(new)
        assert await node.proxy._supervisor.list_busy_addresses() == set()  # so the stream delays no shutdown
    assert http2 == "2 200"
    assert (page.seen["path"], page.seen["Cookie"], page.seen["port"]) == ("/page?query=1", "a=b", new)
    assert [post.seen["body"] for post in posts] == ["d" * 200_000, "continued", *bodies]
    assert [node.bodies[body] for body in ("h2", "d" * 200_000, "continued", *bodies)] == [1] * 7


async def test_a_post_whose_client_has_left_is_not_delivered(node):
    new = await start_gap(node)
    node.bodies.clear()
    posts = (node.ask(f"{scheme}://app.test/", "x" * size) for size in (1, 65_536) for scheme in ("http", "https"))
    abandoned = await hold(node, post_by_http2(node, "h2"), *posts)
    abandoned.cancel()
    await asyncio.gather(abandoned, return_exceptions=True)
    await until(lambda: not count_held(node))

    reader, writer = await asyncio.open_connection(HOST, node.http)
    writer.write(b"POST / HTTP/1.1\r\nHost: app.test\r\nContent-Length: 20\r\n\r\nincomplete")
    writer.write_eof()
    await reader.read()
    writer.close()

    last = await hold(node, node.ask("http://app.test/", "patient"))
    await node.apply(web([new]))
    await last
    assert {body[:10]: count for body, count in node.bodies.items()} == {"patient": 1}


@pytest.mark.parametrize("resets", [False, True])
async def test_a_chunked_post_whose_client_has_left_is_not_delivered(node, resets):
    new = await start_gap(node)
    node.bodies.clear()
    writers = [(await asyncio.open_connection(HOST, node.http))[1] for _ in range(40)]
    for writer in writers:
        writer.write(b"POST / HTTP/1.1\r\nHost: app.test\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nleft\r\n0\r\n\r\n")
    await until(lambda: count_held(node) == len(writers))
    last = await hold(node, node.ask("http://app.test/", in_chunks("patient")))
    await until(lambda: not any(map(node.proxy._holder._clients.is_new, node.proxy._holder._waiting)))
    for writer in writers:
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
        writer.close()
        await writer.wait_closed()
    await node.apply(web([new]))
    await last
    assert node.bodies == {"patient": 1}


async def test_a_held_request_that_has_reached_a_task_is_not_repeated(node):
    new = await start_gap(node)
    held = await hold(node, node.ask("http://app.test/crash"), node.ask("http://app.test/crash", "post"))
    await node.apply(web([new]))
    assert [(answer.status, answer.text) for answer in await held] == [(502, "502 Bad Gateway\n")] * 2
    assert (node.bodies["/crash"], node.bodies["post"]) == (1, 1)


async def test_a_sticky_client_gets_the_new_task_at_once_and_one_cookie(node):
    sticky = replace(APP, sticky=True, sticky_cookie="task")
    old, new = await node.start_task(), await node.start_task()
    await node.apply(web([old], sticky))
    await node.until_served()
    cookie = {"Cookie": (await node.ask("http://app.test/")).headers["Set-Cookie"].partition(";")[0]}
    await node.apply(web([], sticky))
    await node.tasks.pop(old).cleanup()
    held = await hold(node, *(node.ask("http://app.test/", str(number), cookie) for number in range(20)))
    await node.apply(web([new], sticky))
    answers, duration_s = await timed(held)
    assert {(answer.seen["port"], len(answer.headers.getall("Set-Cookie"))) for answer in answers} == {(new, 1)}
    assert duration_s < 3  # A failed passive health check would exclude the task for 4 s.


async def test_grpc_calls_and_streams_are_held(node):
    async def echo_once(request, context):
        return request

    async def echo(requests, context):
        async for request in requests:
            yield request

    handlers = {
        "Once": grpc.unary_unary_rpc_method_handler(echo_once),
        "Stream": grpc.stream_stream_rpc_method_handler(echo),
    }
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Echo", handlers)])
    port = server.add_insecure_port(f"{HOST}:0")
    await server.start()
    api = route("api.test", allow_http=True, protocol=RouteProtocol.GRPC)
    other = web([await node.start_task()])
    await node.apply(other, web([], api, name="api"))
    await node.until_served()
    options = [("grpc.default_authority", "api.test"), ("grpc.enable_http_proxy", 0)]
    try:
        async with grpc.aio.insecure_channel(f"{HOST}:{node.http}", options) as channel:
            call = channel.unary_unary("/Echo/Once")(b"once", timeout=60)
            streams = [channel.stream_stream("/Echo/Stream")(timeout=timeout_s) for timeout_s in (None, 60)]
            for stream in streams:
                await stream.write(b"first")
            await until(lambda: count_held(node) == 3)
            await node.apply(other, web([port], api, name="api"))
            assert [await call, *[await stream.read() for stream in streams]] == [b"once", b"first", b"first"]
    finally:
        await server.stop(None)


async def test_each_route_waits_until_its_own_time_after_the_start_of_the_gap(node):
    routes = [replace(APP, hosts=(f"{name}.test",), hold_timeout_s=s) for name, s in (("app", 4), ("b", 2), ("c", 0))]
    await node.apply(web([await node.start_task()], *routes))
    await node.until_served()
    before_gap_s = time.monotonic()
    await node.apply(web([], *routes))

    async def ask(name):
        answer = await node.ask(f"http://{name}.test/")
        assert (answer.status, answer.text) == (503, NO_TASK)
        return time.monotonic() - before_gap_s

    first, second = asyncio.create_task(ask("app")), asyncio.create_task(ask("b"))
    assert await ask("c") < await second
    assert second.result() >= 2
    late_s = await ask("app")
    assert await first >= 4
    assert late_s == pytest.approx(first.result(), abs=1)  # A hold time of its own would add 2 s.
