"""Run the what-if analysis of every node for `cluster doctor`."""

from __future__ import annotations

from dataclasses import replace

from cloudless.client.operations.cluster.what_if import predict_losses
from cloudless.client.transport.sync_client import Client
from cloudless.core.diagnosis.facts import ClusterFacts
from cloudless.errors import CloudlessError, Denied, MethodNotAllowed
from cloudless.ports import Credentials
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions


def add_loss_reports(cluster: ClusterFacts, timeout_s: float, credentials: Credentials | None) -> ClusterFacts:
    """Add a report for each node. The result would be obvious for a single node or a cluster without a quorum."""
    serving = [c.address for c in cluster.coordinators if c.health and c.health != "unavailable"]
    if not serving or len(cluster.agents) < 2:
        return cluster
    try:
        with Client(serving, timeout_s, credentials) as client:
            return replace(cluster, losses=predict_losses(client, read=ReadOptions(consistency=CONSISTENCY_STALE)))
    except (MethodNotAllowed, Denied):
        return cluster
    except CloudlessError as error:
        return replace(cluster, losses_error=error.message)
