"""An agent that connects to a coordinator and cannot be connected to hears of it, until that has changed."""

import asyncio

from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.coordinator.agents.reach import AGAIN_S, Reach, find_fault
from cloudless.core.model import NodeInfo
from tests.harness.virtual_time import eventually, virtually


async def test_a_port_where_nobody_listens_is_a_fault():
    server = await asyncio.start_server(lambda reader, writer: writer.close(), "127.0.0.1", 0)
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    assert await find_fault(address) == ""
    server.close()
    await server.wait_closed()
    assert address in await find_fault(address)
    assert "host:port" in await find_fault("nowhere")


@virtually
async def test_it_is_tried_again_until_it_works():
    answers = iter(["n1:8090 does not answer", "n1:8090 does not answer", ""])

    async def look(address):
        return next(answers)

    session = AgentSession(NodeInfo(id="n1"), 1)
    assert session.unreached is None
    watching = asyncio.create_task(Reach(look).watch(session, "n1:8090"))
    await eventually(lambda: session.unreached == "n1:8090 does not answer")
    assert session.service_due
    await eventually(watching.done, within_s=3 * AGAIN_S)
    assert session.unreached == ""
