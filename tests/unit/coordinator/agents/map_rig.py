"""Agents' service networks in sessions with a coordinator, without sockets."""

import asyncio
from contextlib import asynccontextmanager

from cloudless.agent.coordinators.service_map_receiver import MapUpdates
from cloudless.agent.network.component_interface import NetworkParts
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.sessions import Sessions, SessionSettings
from cloudless.core import keys
from cloudless.core.model import ClusterRecord
from cloudless.rpc.codec import to_message
from cloudless.rpc.v1 import agent_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from tests.harness.builders import build_node, build_workload
from tests.harness.fake_network_part import FakeNetworkPart
from tests.harness.virtual_time import eventually, running
from tests.unit.coordinator.leading import CLOCK, leading
from tests.unit.service_records import HOST, PORTS, desired, observed


class Node:
    def __init__(self, node_id="n1", **info):
        self.info = build_node(node_id, address=f"{HOST}:1", **info)
        self.kernel = FakeNetworkPart()
        self.proxy = FakeNetworkPart()
        self.network = ServiceNetwork(HOST, CLOCK, lambda: None)
        self.heard = []
        self.updates = []

    @asynccontextmanager
    async def following(self, sessions):
        self.heard.clear()
        self.updates.clear()
        await self.network.load(NetworkParts(kernel=self.kernel, proxy=self.proxy))
        said, maps = asyncio.Queue(), MapUpdates(self.network)
        said.put_nowait(pb.AgentMessage(hello=pb.AgentHello(info=to_message(self.info, objects_pb2.NodeInfo))))
        said.put_nowait(
            pb.AgentMessage(change_role=pb.ChangeRole(role=pb.SESSION_ROLE_PRIMARY, held_map=maps.describe_local_map()))
        )
        async with running(self.network.run(), maps.run(said.put), self._listen(sessions, said, maps)):
            await eventually(lambda: "assignments" in self.heard)
            await CLOCK.sleep(0.1)
            yield self

    async def _listen(self, sessions, said, maps):
        async def words():
            while True:
                yield await said.get()

        async def beat():
            while True:
                await CLOCK.sleep(1)
                said.put_nowait(pb.AgentMessage(heartbeat=pb.Heartbeat(sequence=1)))

        async with running(beat()):
            async for message in sessions.Session(words(), None):
                self.heard.append(message.WhichOneof("body"))
                if message.HasField("map_update"):
                    self.updates.append(message.map_update)
                if self.heard[-1].startswith("map_"):
                    maps.handle(message)


@asynccontextmanager
async def coordinating(cluster, own_id="c1", **more):
    settings = SessionSettings(coordinator_id=own_id)
    sessions = Sessions(cluster.replica, cluster.committer, HeartbeatTable(CLOCK), CLOCK, settings, **more)
    async with running(sessions.run(), sessions.maps.run()):
        yield sessions


@asynccontextmanager
async def serving(level="0.15", **more):
    """A cluster whose workload `web` has the ready task `t1`."""
    async with leading() as cluster:
        await cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level))
        await cluster.add_workload(build_workload(ports=PORTS))
        for node_id in ("n1", "n2"):
            await cluster.set_reachable(node_id, True)
        await add_task(cluster, "t1")
        async with coordinating(cluster, **more) as sessions:
            yield cluster, sessions


async def add_task(cluster, task_id, **fields):
    await cluster.put(keys.task_desired(task_id), desired(task_id, **fields))
    return await cluster.put(keys.task_observed(task_id), observed(task_id))
