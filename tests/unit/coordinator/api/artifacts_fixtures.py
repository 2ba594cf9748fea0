"""The setup that `test_artifacts` shares with other test modules."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from types import SimpleNamespace

from cloudless import __version__
from cloudless.adapters.grpc.channel import INSECURE
from cloudless.adapters.grpc.server import GrpcServer
from cloudless.agent.api.artifacts import SERVICE, AgentArtifacts
from cloudless.agent.coordinators.artifacts import ArtifactFetcher
from cloudless.agent.state.artifacts import ArtifactStore
from cloudless.client.operations.artifacts.artifact_push import list_pushed, push_folder
from cloudless.client.transport.sync_client import Client
from cloudless.coordinator.api.artifacts.artifact_pushes import ArtifactPushHandler
from cloudless.coordinator.api.artifacts.artifact_transfers import ArtifactTransfers
from cloudless.coordinator.api.artifacts.artifacts import ArtifactHandlers
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.core import keys
from cloudless.core.model import ClusterRecord
from cloudless.core.versions import level_of
from tests.harness.builders import build_node
from tests.unit.coordinator.api.rollouts_fixtures import Serving
from tests.unit.coordinator.leading import CLOCK, leading

FULL_MB = 1 << 40
CURRENT_LEVEL = level_of(__version__)


@asynccontextmanager
async def serving(root, level=CURRENT_LEVEL, **reserves_mb):
    """Give a coordinator and agents by their names, each with what its disk keeps free."""
    async with leading() as cluster, AsyncExitStack() as stack:

        async def serve(service, resolve):
            server = GrpcServer("127.0.0.1:0", "any")
            server.add(service, resolve)
            port = await server.start()
            stack.push_async_callback(server.stop, 0)
            return f"127.0.0.1:{port}"

        async def ask_store_id():
            return "store-1"

        access = Serving(cluster).rollouts._access
        transfers = ArtifactTransfers(cluster.replica.machine, INSECURE, ask_store_id)
        calls, pushes = ArtifactHandlers(access, transfers), ArtifactPushHandler(access, transfers)
        address = await serve(SERVICES["artifacts"], lambda name: getattr(calls, name, None) or getattr(pushes, name))
        await cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level))
        stores = {}
        for node, reserve_mb in reserves_mb.items():
            (root / node).mkdir()
            store = stores[node] = ArtifactStore(root / node, reserve_mb)
            links = SimpleNamespace(primary=None, addresses=lambda: [address])
            store.fetch = ArtifactFetcher(node, store, links, INSECURE, CLOCK).fetch
            own = await serve(SERVICE, partial(getattr, AgentArtifacts(store, lambda: "disk", 4)))
            await cluster.put(keys.node_info(node), build_node(node, address=own, agent_id="disk"))
            await cluster.set_reachable(node, True)
        client = stack.enter_context(Client([address]))
        yield SimpleNamespace(
            cluster=cluster,
            address=address,
            calls=calls,
            client=client,
            stores=stores,
            push=partial(asyncio.to_thread, push_folder, client, "default", "site"),
            list=partial(asyncio.to_thread, list_pushed, client, "default"),
        )
