"""Verify that all configured coordinator addresses (seeds) belong to the same cluster. The check runs before the agent
opens its first session.

An agent permanently joins the first cluster that accepts it, so seeds from two clusters would make the choice random.
An agent that has not joined a cluster therefore asks every seed for its cluster ID first.

Seeds that time out or deny the request are ignored. If such a seed belongs to another cluster, the agent rejects it
later, during the session handshake. The check is unnecessary with TLS, because a certificate is valid for only one
cluster.
"""

from __future__ import annotations

import asyncio

import grpc
import grpc.aio

from cloudless.adapters.grpc.channel import INSECURE
from cloudless.agent.coordinators.addresses import Seeds
from cloudless.core.cluster.seeds.seed_responses import Responder, classify_responses
from cloudless.errors import BootstrapRefused
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1.cluster_pb2_grpc import ClusterServiceStub

QUERY_TIMEOUT_S = 1.0


async def require_single_cluster(seeds: Seeds) -> None:
    """Raise BootstrapRefused if the configured coordinators belong to different clusters.

    The check waits until every seed has responded or timed out.
    """
    await seeds.refresh()
    addresses = [endpoint.address for endpoint in seeds.current()]
    if len(addresses) < 2:
        return
    responses = await asyncio.gather(*(_query_seed(address) for address in addresses))
    statuses = {address: status for address, status in zip(addresses, responses, strict=True) if status is not None}
    conflict = classify_responses("", "", statuses).refusal
    if conflict:
        raise BootstrapRefused(
            f"this agent cannot determine which cluster to join: {conflict}",
            hint="set CLOUDLESS_COORDINATOR_ADDR to coordinators that all belong to the same cluster",
        )


async def _query_seed(address: str) -> Responder | None:
    channel = INSECURE.open(address)
    try:
        stub = ClusterServiceStub(channel)  # type: ignore[no-untyped-call]
        response = await stub.GetFormation(pb.GetFormationRequest(), timeout=QUERY_TIMEOUT_S)
    except grpc.aio.AioRpcError:
        return None
    finally:
        await channel.close()
    return Responder(
        response.node_id, response.instance_id, response.etcd_cluster_id if response.phase == "member" else ""
    )
