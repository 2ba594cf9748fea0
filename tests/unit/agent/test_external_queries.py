"""Containers that start together share Docker queries, and a slow or failing engine does not lose results."""

import asyncio

import pytest

from cloudless.adapters.nftables.host_change_journal import Footprint
from cloudless.agent.network.kernel import host_service_queries
from cloudless.errors import TemporaryError
from tests.unit.adapters.docker.scripted_engine import serving
from tests.waiting import DEADLINE_S, until


def build(monkeypatch, find_bridges):
    async def find_addresses(engine, agent_id):
        return {}

    monkeypatch.setattr(host_service_queries, "find_bridges", find_bridges)
    monkeypatch.setattr(host_service_queries, "find_addresses", find_addresses)
    footprint = Footprint()
    return host_service_queries.ExternalQueries("unix:///nowhere", "agent", footprint), footprint


async def test_concurrent_callers_share_a_result_that_stays_valid_while_docker_is_unavailable(monkeypatch):
    asked = []

    async def find_bridges(engine):
        asked.append(len(asked) + 1)
        if asked[-1] == 2:
            raise TemporaryError("away")
        return (f"answer-{asked[-1]}",)

    asking, footprint = build(monkeypatch, find_bridges)
    for counting in ("answer-1", "answer-1", "answer-3"):
        await asyncio.gather(*(asking.refresh_docker() for _ in range(5)))
        assert footprint.bridges == (counting,)


async def test_a_result_is_used_even_if_all_callers_timed_out(monkeypatch):
    answered = asyncio.Event()

    async def find_bridges(engine):
        await answered.wait()
        return ("late",)

    monkeypatch.setattr(host_service_queries, "DOCKER_TIMEOUT_S", 0.01)
    asking, footprint = build(monkeypatch, find_bridges)
    await asking.refresh_docker()
    answered.set()
    await until(lambda: footprint.bridges == ("late",))


@pytest.mark.extended
async def test_a_request_that_hangs_holds_up_the_next_no_longer_than_its_callers(monkeypatch):
    monkeypatch.setattr(host_service_queries, "DOCKER_TIMEOUT_S", 0.5)
    async with serving() as scripted:
        scripted.stuck = {"networks"}
        asking = host_service_queries.ExternalQueries(scripted.host, "agent", Footprint())
        assert asking._engine.limits.call_timeout_s == host_service_queries.DOCKER_TIMEOUT_S
        async with asyncio.timeout(DEADLINE_S):
            while sum("/networks" in path for path in scripted.asked) < 2:
                await asking.refresh_docker()
