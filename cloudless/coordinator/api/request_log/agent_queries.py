"""Send a query to the request log of every node, and report each node that does not contribute.

Nodes without a proxy are included, because they may have had one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.core.network.requests.omissions import NON_PROXY_UNREACHABLE, UNREACHABLE
from cloudless.core.network.settings import is_proxy_node, network_of
from cloudless.core.state import Node, View
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.agent_request_log_pb2 import ReadStoredRequestsResponse, SumPathTimesResponse
from cloudless.rpc.v1.agent_request_log_pb2_grpc import AgentRequestLogServiceStub
from cloudless.rpc.v1.request_log_pb2 import RequestOmission

NODES_MAX = 64
TIMEOUT_S = 25.0
Response = TypeVar("Response", ReadStoredRequestsResponse, SumPathTimesResponse)


class AgentQuery(Generic[Response]):
    """`call` receives a node's ID and stub. After `run`, `responses` has the response of each node that sent one."""

    def __init__(
        self, view: View, dialer: Dialer, call: Callable[[str, AgentRequestLogServiceStub], Awaitable[Response]]
    ) -> None:
        self.responses: dict[str, Response] = {}
        self.omissions: list[RequestOmission] = []
        self._view = view
        self._dialer = dialer
        self._call: Callable[[str, AgentRequestLogServiceStub], Awaitable[Response]] = call

    async def run(self) -> None:
        nodes = [node for node in self._view.nodes.values() if node.info is not None]
        nodes.sort(key=lambda node: (not self._is_proxy(node), node.id))
        for node in nodes[NODES_MAX:]:
            self._omit(node, UNREACHABLE, f"a query covers at most {NODES_MAX} nodes")
        await asyncio.gather(*map(self._query, nodes[:NODES_MAX]))
        self.omissions.sort(key=lambda omission: (omission.node_id, omission.first_ms))

    async def _query(self, node: Node) -> None:
        if not node.reachable:
            self._omit(node, UNREACHABLE, "the node is offline")
        else:
            await self._call_agent(node)

    async def _call_agent(self, node: Node) -> None:
        try:
            async with asyncio.timeout(TIMEOUT_S), connect_to_node_agent(self._view, node.id, self._dialer) as channel:
                stub = AgentRequestLogServiceStub(channel)  # type: ignore[no-untyped-call]
                self.responses[node.id] = await self._call(node.id, stub)
            self.omissions += self.responses[node.id].omissions
        except TimeoutError:
            self._omit(node, UNREACHABLE, "the node did not respond in time")
        except CloudlessError as error:
            self._omit(node, UNREACHABLE, error.message)

    def _omit(self, node: Node, kind: str, reason: str) -> None:
        message = f"the requests on node {node.id} are missing: {reason}"
        if not self._is_proxy(node):
            kind = NON_PROXY_UNREACHABLE
            message = f"node {node.id} was not searched, which matters only if it used to run a proxy: {reason}"
        self.omissions.append(RequestOmission(kind=kind, node_id=node.id, message=message))

    def _is_proxy(self, node: Node) -> bool:
        return is_proxy_node(node, network_of(self._view))
