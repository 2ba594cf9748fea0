"""The agent switches to a newer Caddy on request, and returns to the old one if it fails."""

import asyncio
import errno
import os
import signal
from unittest.mock import Mock

import aiohttp
import psutil
import pytest

from cloudless.adapters.caddy import handover, process
from cloudless.adapters.caddy.update_request import UpdateMethod, UpdateOutcome, request_update
from cloudless.core.network.proxy import config
from tests.caddy_binary import copy_as_next_patch
from tests.processes.proxy.proxy_changes_fixtures import APP, load
from tests.processes.proxy.rig import route, service
from tests.waiting import until

pytestmark = pytest.mark.integration


@pytest.fixture
async def newer(node, caddy_binary, tmp_path, monkeypatch):
    """A newer binary in the cache of a node that serves a route with the tested version."""
    monkeypatch.setattr(handover, "STABLE_S", 0.5)
    monkeypatch.setattr(config, "HANDOVER_S", 5)
    await node.apply(service("web", [await node.start_task()], APP))
    await node.until_served()
    monkeypatch.delenv("CLOUDLESS_CADDY_BIN")
    monkeypatch.setenv("PATH", str(caddy_binary.parent), prepend=os.pathsep)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    binary = tmp_path / "cache/cloudless/caddy/newer/caddy"
    copy_as_next_patch(caddy_binary, binary)
    yield binary
    binary.unlink()


async def update(node, method=UpdateMethod.HANDOVER):
    outcome, message = await asyncio.to_thread(request_update, node.home, method)
    print(message)
    return outcome


def list_pids(node):
    processes = list(process.list_processes(node.home))
    for found in processes:
        found.release()
    return [found.pid for found in processes]


async def test_requests_and_streams_survive_a_handover_and_an_agent_restart(node, newer):
    old_pid = node.pid
    async with aiohttp.ClientSession() as client, load(node) as ends:
        socket = await client.ws_connect(**node.aim("https://app.test/ws"))
        slow = asyncio.create_task(node.ask("https://app.test/slow"))
        await until(lambda: node.bodies["/slow"])
        assert await update(node) is UpdateOutcome.UPDATED
        new_pid = node.pid
        assert psutil.Process(new_pid).exe() == str(newer)
        await node.start_agent()
        await node.apply(service("web", list(node.tasks), APP, route("new.test", allow_http=True)))
        await node.until_served("http://new.test/")
        await socket.send_str("still there")
        assert await socket.receive_str() == "still there"
        assert list_pids(node) == [new_pid, old_pid]
        node.finish_slow.set()
        assert (await slow).status == 200
        await socket.close()
        await until(lambda: list_pids(node) == [new_pid])
        assert await update(node) is UpdateOutcome.KEPT
    assert {end for _, end in ends} == {200}, ends
    assert (node.pid, node.proxy.list_conditions()) == (new_pid, [])


async def test_a_request_in_the_old_process_keeps_its_task_busy(node, newer):
    (port,) = node.tasks
    slow = asyncio.create_task(node.ask("https://app.test/slow"))
    await until(lambda: node.bodies["/slow"])
    assert await update(node) is UpdateOutcome.UPDATED
    await node.apply(service("web", [await node.start_task()], APP))
    assert node.proxy.requests.busy_task_ids == {f"web-{port}"}
    node.finish_slow.set()
    assert (await slow).status == 200
    await until(lambda: not node.proxy.requests.busy_task_ids)


async def test_a_crash_after_the_handover_is_not_blocked_by_the_old_process(node, newer):
    async with aiohttp.ClientSession() as client, client.ws_connect(**node.aim("https://app.test/ws")):
        assert await update(node) is UpdateOutcome.UPDATED
        pids = list_pids(node)
        os.kill(pids[0], signal.SIGKILL)
        await until(lambda: node.pid not in (None, *pids))
        await node.until_served()


@pytest.mark.parametrize("method", UpdateMethod)
async def test_a_version_that_crashes_is_rolled_back_and_not_started_again(node, newer, monkeypatch, method):
    def crash(caddy):
        take_connections(caddy)
        os.kill(caddy.process.pid, signal.SIGKILL)

    old_pid, take_connections = node.pid, handover.Caddy.take_connections
    monkeypatch.setattr(handover.Caddy, "take_connections", crash)
    assert await update(node, method) is UpdateOutcome.FAILED
    assert (await node.ask("https://app.test/")).status == 200
    assert (node.pid == old_pid) == (method is UpdateMethod.HANDOVER)
    await node.stop_agent()
    await node.proxy.tear_down()
    await node.start_agent()
    await node.apply(*node.map.services)
    await node.until_served()
    assert psutil.Process(node.pid).exe() != str(newer)


async def test_an_old_kernel_needs_an_explicit_restart(node, newer, monkeypatch):
    old_pid = node.pid
    monkeypatch.setattr(process, "copy_descriptor", Mock(side_effect=OSError(errno.ENOSYS, "not implemented")))
    assert (await update(node), node.pid) == (UpdateOutcome.NEEDS_RESTART, old_pid)
    assert await update(node, UpdateMethod.RESTART) is UpdateOutcome.UPDATED
    assert psutil.Process(node.pid).exe() == str(newer)
    assert (await node.ask("https://app.test/")).status == 200
