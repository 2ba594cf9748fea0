"""Open gRPC channels from a coordinator to agents. The channels carry requests that only an agent can handle.

Coordinators connect directly to the agent's port, so logs and exec calls do not pass through the agent's session. A
tunnel to agents behind NAT could be added here without changing any caller.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import grpc.aio

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.error_status import find_detail, from_rpc_error
from cloudless.core.identity.identity_uri import IdentityKind, server_name
from cloudless.core.state import Task, View
from cloudless.core.tasks.node_features import BE_REACHED
from cloudless.errors import AgentUnreachable

CONNECT_TIMEOUT_S = 3.0
_INBOUND_BLOCKED_HINT = (
    "the agent is running, but coordinators cannot connect to it; open the agent's port in the firewall, or set "
    "CLOUDLESS_ADVERTISE_ADDR on the node to an address that coordinators can reach"
)
_RECENT_FAILURE_HINT = (
    "the node may have just failed; run `cloudless node list` in a minute. If the node is still online, check that "
    "coordinators can reach this address"
)


def connect_to_task_agent(view: View, task: Task, dialler: Dialer) -> AbstractAsyncContextManager[grpc.aio.Channel]:
    """Open a gRPC channel to the agent that runs the task.

    See `connect_to_node_agent` for the errors.
    """
    return connect_to_node_agent(view, task.desired.node_id, dialler)


@asynccontextmanager
async def connect_to_node_agent(
    view: View, node_id: str, dialler: Dialer, *, timeout_s: float | None = None
) -> AsyncIterator[grpc.aio.Channel]:
    """Open a gRPC channel to a node's agent, and convert gRPC errors to cloudless exceptions.

    Raises AgentUnreachable if the agent does not respond.
    """
    node = view.nodes.get(node_id)
    if node is None or node.info is None or not node.info.address:
        raise AgentUnreachable(f"the address of node {node_id} is unknown")
    channel = dialler.open(node.info.address, server_name(IdentityKind.AGENT, node.id))
    try:
        try:
            async with asyncio.timeout(timeout_s or CONNECT_TIMEOUT_S):
                await channel.channel_ready()
        except TimeoutError as error:
            hint = "the node is offline; check that its host and its agent are running"
            if node.reachable:  # A failed node also counts as reachable until its heartbeats time out.
                hint = _INBOUND_BLOCKED_HINT if BE_REACHED in node.info.unable else _RECENT_FAILURE_HINT
            raise AgentUnreachable(f"node {node.id} does not respond at {node.info.address}", hint=hint) from error
        yield channel
    except grpc.aio.AioRpcError as error:
        if error.code() is grpc.StatusCode.UNAVAILABLE and find_detail(error) is None:
            raise AgentUnreachable(f"the connection to node {node.id} was lost") from error
        if error.code() is grpc.StatusCode.UNIMPLEMENTED:
            raise AgentUnreachable(
                f"the agent on node {node.id} runs a version that does not support this request"
            ) from error
        raise from_rpc_error(error) from error
    finally:
        await channel.close()
