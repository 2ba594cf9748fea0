"""Request predictions of the effects of host failures."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.transport.rpc_catalog import PREDICT_DRAIN, PREDICT_LOSS
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.loss_report import LossReport
from cloudless.rpc.loss_reports import decode_report
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.what_if_pb2 import PredictDrainRequest, PredictDrainResponse, PredictLossRequest


def predict_losses(client: Client, lose: Sequence[str] = (), read: ReadOptions | None = None) -> tuple[LossReport, ...]:
    """Return one report for all hosts in `lose`, or a report for each reachable node if `lose` is empty."""
    response = client.call(PREDICT_LOSS, PredictLossRequest(read=read, lose=lose))
    return tuple(map(decode_report, response.reports))


def predict_drain(client: Client, node_id: str, *, has_deadline: bool = False) -> PredictDrainResponse:
    """Return the effects of draining a node now."""
    return client.call(PREDICT_DRAIN, PredictDrainRequest(node_id=node_id, has_deadline=has_deadline))
