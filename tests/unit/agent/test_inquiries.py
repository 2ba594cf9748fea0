"""Containers that start together share their questions to Docker, and none goes by an answer from before it asked."""

import asyncio

import pytest

from cloudless.adapters.nftables.footprint import Footprint
from cloudless.agent.network.kernel import inquiries
from cloudless.errors import Temporary


@pytest.mark.parametrize(("failing", "questions"), [((), 2), ((2,), 3)])
async def test_those_who_wait_share_the_next_answer(monkeypatch, failing, questions):
    asked = []

    async def find_bridges(engine):
        asked.append(len(asked) + 1)
        await asyncio.sleep(0)
        if asked[-1] in failing:
            raise Temporary("away")
        return (f"answer-{asked[-1]}",)

    async def find_addresses(engine, agent_id):
        return {}

    monkeypatch.setattr(inquiries, "find_bridges", find_bridges)
    monkeypatch.setattr(inquiries, "find_addresses", find_addresses)
    footprint = Footprint()
    asking = inquiries.Inquiries("unix:///nowhere", "agent", footprint)
    await asyncio.gather(*(asking.ask_docker() for _ in range(5)))
    assert footprint.bridges == (f"answer-{questions}",)
