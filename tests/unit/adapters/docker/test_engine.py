"""Calls to an engine that answers, refuses, hangs or is not there: bounded in time and threads.

The engine is scripted.
"""

from __future__ import annotations

import asyncio
import errno
import socket
import threading
import time
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import docker  # noqa: F401 - so that no call's time goes into loading it
import pytest

from cloudless.adapters.docker.engine import Engine, EngineLimits
from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError
from cloudless.adapters.docker.response_stream import json_lines, request_stream
from tests.unit.adapters.docker.scripted_engine import ScriptedEngine, serving
from tests.waiting import DEADLINE_S, NEVER_S, until

LIMITS = EngineLimits(
    call_timeout_s=NEVER_S,
    calls_max=3,
    slow_call_s=0.2,
    slow_calls_max=6,
    probe_period_s=0.1,
    probe_timeout_s=NEVER_S,
    retry_s=0.05,
)
SHORT_S = 0.2
"""For a timeout that is meant to expire. Tests set it only while the engine hangs."""


@pytest.fixture
async def scripted() -> AsyncIterator[ScriptedEngine]:
    async with serving() as scripted:
        yield scripted


@pytest.fixture
def engine(scripted: ScriptedEngine) -> Engine:
    return Engine(scripted.host, LIMITS)


def info(client: Any) -> Any:
    return client.info()


@pytest.fixture(autouse=True)
def ignore_earlier_threads() -> None:
    """A thread that an earlier test has abandoned runs until its socket times out, and must not be counted."""
    for thread in threading.enumerate():
        if thread.name == "docker":
            thread.name = "abandoned"


def threads() -> int:
    return sum(thread.name == "docker" for thread in threading.enumerate())


async def test_an_answer_is_returned_and_a_refusal_has_its_status(engine: Engine) -> None:
    assert (await engine.call(info))["Name"] == "scripted"
    with pytest.raises(EngineApiError, match="no such thing") as refused:
        await engine.call(lambda client: client.inspect_container("x"))
    assert refused.value.status == 404


async def test_a_query_encodes_its_target_and_returns_a_document(engine: Engine, scripted: ScriptedEngine) -> None:
    scripted.more["images/host:5000/a%20b/json"] = document = {"Comment": "x" * 1_000_000}
    assert await engine.get("/images/host:5000/a b/json", params={"all": 1, "filters": {"a": ["b"]}}) == document
    assert scripted.asked == ["/images/host:5000/a%20b/json?all=1&filters=%7B%22a%22%3A+%5B%22b%22%5D%7D"]
    with pytest.raises(EngineApiError, match=r"^no such thing: containers/x/json$") as refused:
        await engine.get("/containers/x/json")
    assert refused.value.status == 404


async def test_queries_that_time_out_release_their_permits(engine: Engine, scripted: ScriptedEngine) -> None:
    scripted.mute, engine.limits = True, replace(LIMITS, call_timeout_s=SHORT_S)
    outcomes = await asyncio.gather(*(engine.get("/info") for _ in range(20)), return_exceptions=True)
    assert all(isinstance(outcome, EngineUnavailableError) for outcome in outcomes)
    scripted.mute, engine.limits = False, LIMITS
    assert await asyncio.wait_for(engine.get("/info"), DEADLINE_S) == {"Name": "scripted"}


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (b"HTTP/1.0 200 OK\r\n\r\n[1]", "[1]"),
        (b"HTTP/1.0 200 OK\r\n\r\n[1", "EngineUnavailableError: its response is incomplete"),
        (b"", "EngineUnavailableError: it closed the connection"),
        (b"HTTP/1.0 503 Unavailable\r\n\r\nno backend\n", "EngineApiError: no backend"),
    ],
)
async def test_a_response_without_a_length_ends_with_the_connection(
    engine: Engine, scripted: ScriptedEngine, response: bytes, expected: str
) -> None:
    with mock.patch.object(scripted, "_answer", lambda writer, path: (writer.write(response), writer.close())):
        try:
            outcome = str(await engine.get("/info"))
        except (EngineApiError, EngineUnavailableError) as error:
            outcome = f"{type(error).__name__}: {error.message.rpartition(': ')[2]}"
    assert outcome == expected


async def test_what_is_no_fault_of_the_engine_is_not_called_one(engine: Engine) -> None:
    with pytest.raises(ZeroDivisionError):
        await engine.call(lambda client: 1 // 0)


async def test_a_missing_engine_is_reported_immediately(tmp_path: Path) -> None:
    engine = Engine(f"unix://{tmp_path}/none.sock", LIMITS)
    assert not await engine.is_listening()
    async with asyncio.timeout(DEADLINE_S):
        with pytest.raises(EngineUnavailableError, match="cannot be reached: No such file"):
            await engine.call(info)
        assert not await engine.probe()
    assert "cannot be reached" in engine.connection_error


async def test_a_hanging_engine_costs_bounded_time_and_threads_and_is_taken_up_again(
    engine: Engine, scripted: ScriptedEngine
) -> None:
    await engine.call(info)
    changes: list[str] = []
    engine.on_change.append(lambda: changes.append(engine.connection_error))
    running = asyncio.create_task(engine.run())
    scripted.mute = True
    engine.limits = replace(LIMITS, probe_timeout_s=SHORT_S)
    async with asyncio.timeout(DEADLINE_S):
        calls = [asyncio.create_task(engine.call(info)) for _ in range(20)]
        await asyncio.sleep(0)
        outcomes = await asyncio.gather(*calls, return_exceptions=True)
    assert all(isinstance(outcome, EngineUnavailableError) for outcome in outcomes)
    assert threads() <= LIMITS.calls_max + 1
    assert {thread.daemon for thread in threading.enumerate() if thread.name == "docker"} == {True}, "it can exit"
    await until(lambda: engine.connection_error)
    asked = len(scripted.asked)
    for _ in range(5):
        with pytest.raises(EngineUnavailableError):
            await engine.call(info)
    assert not [path for path in scripted.asked[asked:] if path.endswith("/info")], "it is not asked while it hangs"
    engine.limits = LIMITS
    scripted.mute = False
    await until(lambda: not engine.connection_error)
    assert (await engine.call(info))["Name"] == "scripted"
    assert len(changes) == 2
    assert changes[1] == ""
    running.cancel()
    await until(lambda: threads() == 0)


async def test_calls_under_way_fail_as_soon_as_the_engine_is_known_to_hang(scripted: ScriptedEngine) -> None:
    engine = Engine(scripted.host, EngineLimits(call_timeout_s=NEVER_S, probe_period_s=0.05, probe_timeout_s=NEVER_S))
    await engine.call(info)
    engine.limits = replace(engine.limits, probe_timeout_s=SHORT_S)
    scripted.mute = True
    running = asyncio.create_task(engine.run())
    with pytest.raises(EngineUnavailableError):
        await asyncio.wait_for(engine.call(info), DEADLINE_S)
    running.cancel()


async def test_the_client_reconnects_to_an_engine_that_returns_on_another_socket(
    engine: Engine, scripted: ScriptedEngine
) -> None:
    assert await engine.probe()
    await scripted.stop()
    assert not await engine.probe()
    await scripted.start()
    assert await engine.probe()
    assert (await engine.call(info))["Name"] == "scripted"


async def test_a_slow_engine_is_not_called_away_because_many_starts_ask_for_it(scripted: ScriptedEngine) -> None:
    engine = Engine(scripted.host, EngineLimits(probe_timeout_s=DEADLINE_S))
    scripted.delay_s = 0.1
    assert all(await asyncio.gather(*(engine.probe() for _ in range(200))))
    assert scripted.asked == ["/_ping"], "nor does asking for its version take any of the time"


@pytest.mark.extended
async def test_an_event_loop_that_is_held_up_is_not_taken_for_a_silent_engine(tmp_path_factory) -> None:
    path = tmp_path_factory.mktemp("s") / "s"
    engine = Engine(f"unix://{path}", EngineLimits(probe_timeout_s=5.0))
    with socket.create_server(str(path), family=socket.AF_UNIX) as server:
        server.setblocking(False)
        probing = asyncio.create_task(engine.probe())
        connection, _ = await asyncio.get_running_loop().sock_accept(server)
        with connection:
            connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            time.sleep(engine.limits.probe_timeout_s + 0.5)  # the whole loop
            assert await probing


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"", "it closed the connection"),
        (b"HTTP/1.1 403 Forbidden\r\n\r\n", "it responded with 'HTTP/1.1 403 Forbidden'"),
        (b"\x1b[2J\xff\n", "it responded with '\\x1b[2J\ufffd'"),
    ],
)
async def test_an_invalid_ping_response_is_reported(tmp_path_factory, answer: bytes, reason: str) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(answer)
        writer.close()

    path = tmp_path_factory.mktemp("s") / "s"
    engine = Engine(f"unix://{path}", EngineLimits(probe_timeout_s=DEADLINE_S))
    async with await asyncio.start_unix_server(serve, path):
        assert not await engine.probe()
    assert engine.connection_error.endswith(reason)


async def test_an_engine_is_available_again_after_it_returns_its_version_however_slowly(
    engine: Engine, scripted: ScriptedEngine
) -> None:
    await scripted.stop()
    engine.limits = replace(LIMITS, probe_timeout_s=SHORT_S)
    assert not await engine.probe()
    scripted.stuck = {"version"}
    await scripted.start()
    while "/version" not in scripted.asked:
        assert not await engine.probe()
    assert not await engine.probe()
    scripted.stuck.clear()
    engine.limits = LIMITS
    assert await engine.probe()
    assert scripted.asked.count("/version") == 1


async def test_an_agent_without_descriptors_does_not_blame_the_engine(scripted: ScriptedEngine) -> None:
    engine = Engine(scripted.host)
    with mock.patch.object(socket, "socket", side_effect=OSError(errno.EMFILE, "Too many open files")):
        assert await engine.probe()


async def test_pings_continue_after_a_ping_thread_fails_to_start(scripted: ScriptedEngine) -> None:
    engine = Engine(scripted.host, EngineLimits(probe_timeout_s=DEADLINE_S))
    with mock.patch.object(threading.Thread, "start", side_effect=RuntimeError):
        assert await engine.probe(), "the engine keeps its last known state"
    assert await asyncio.wait_for(engine.probe(), DEADLINE_S)


async def test_a_stream_says_why_the_engine_cannot_be_reached() -> None:
    with pytest.raises(EngineUnavailableError, match="cannot be reached: No such file"):
        async with Engine("unix:///no/such.sock").stream(info, json_lines):
            pytest.fail("nobody is there")


async def test_a_stream_is_read_item_by_item_and_its_thread_ends_with_its_reader(engine: Engine) -> None:
    async with engine.stream(lambda client: request_stream(client, "GET", "/events", params={}), json_lines) as items:
        seen = []
        async for item in items:
            seen.append(item["number"])
            if len(seen) == 3:
                break
        assert seen == [0, 1, 2]
        await until(lambda: threads() == 1)  # A thread that has delivered its result may still be exiting.
    await until(lambda: threads() == 0)


async def test_a_stream_that_never_opens_is_given_up(engine: Engine, scripted: ScriptedEngine) -> None:
    await engine.call(info)
    scripted.mute = True
    engine.limits = replace(LIMITS, call_timeout_s=SHORT_S)
    with pytest.raises(EngineUnavailableError):
        async with engine.stream(lambda client: request_stream(client, "GET", "/events", params={}), json_lines):
            pytest.fail("it was never answered")
    scripted.mute = False
    await until(lambda: threads() == 0)


async def test_a_stream_that_is_refused_says_so(engine: Engine) -> None:
    with pytest.raises(EngineApiError, match="no such thing"):
        async with engine.stream(lambda client: request_stream(client, "GET", "/nothing", params={}), json_lines):
            pytest.fail("it was refused")


async def test_a_slow_reader_holds_the_thread_not_the_memory(engine: Engine) -> None:
    made: list[int] = []

    def endless(response: Any) -> Any:
        for number in range(1_000_000):
            made.append(number)
            yield number

    async with engine.stream(lambda client: request_stream(client, "GET", "/info", params={}), endless) as items:
        assert await anext(items) == 0
        await until(lambda: len(made) > 10)
        await asyncio.sleep(0.05)
        assert len(made) < 50
    await until(lambda: threads() == 0)


async def test_containers_that_the_engine_does_not_answer_about_hold_up_no_other(
    engine: Engine, scripted: ScriptedEngine
) -> None:
    well = scripted.add("well")
    scripted.stuck = {scripted.add(f"stuck{number}") for number in range(LIMITS.slow_calls_max)}

    async def inspect(name: str) -> Any:
        return await engine.call(lambda client: client.inspect_container(name), about=name)

    assert await engine.probe()
    slow: set[str] = set()
    engine.on_slow.append(slow.add)
    # As probes, stops and waits do: several calls about each of them.
    asked = [asyncio.create_task(inspect(name)) for name in sorted(scripted.stuck) * 3]
    await until(lambda: slow == scripted.stuck)
    await until(lambda: threads() == len(scripted.stuck))  # One for each, however many calls concern it.
    assert (await inspect(well))["Id"] == well
    assert not any(call.done() for call in asked)
    for call in asked:
        call.cancel()
    engine.limits = replace(LIMITS, call_timeout_s=SHORT_S)
    outcomes = await asyncio.gather(*map(inspect, sorted(scripted.stuck) * 3), return_exceptions=True)
    engine.limits = LIMITS
    assert all(isinstance(outcome, EngineUnavailableError) for outcome in outcomes)
    name = scripted.stuck.pop()
    assert f"is not responding to a request for {name}" in "".join(str(outcome) for outcome in outcomes)
    assert (await inspect(name))["Id"] == name
    scripted.stuck.clear()
    await until(lambda: threads() == 0)
