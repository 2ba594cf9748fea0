"""Read the risks that a coordinator finds in a change of workloads."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from cloudless.client.transport.rpc_catalog import FIND_RISKS
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.errors import MethodNotAllowed
from cloudless.rpc.v1.database_check_pb2 import DatabaseRisk
from cloudless.rpc.v1.workload_pb2 import FindRisksRequest, WorkloadRisk

CHECK_TIMEOUT_S = 60.0
ReviewRisks = Callable[[Sequence[Risk]], None]
"""Returns if the command may continue with the risks, and raises an error otherwise."""


def review_manifest(client: Client, manifest: str, review: ReviewRisks) -> None:
    """Pass the risks of applying a manifest to `review`. A coordinator of the previous release finds none."""
    try:
        response = client.call(FIND_RISKS, FindRisksRequest(manifest=manifest), timeout_s=CHECK_TIMEOUT_S)
    except MethodNotAllowed:
        return
    review(list(map(read_risk, response.risks)))


def read_risk(message: WorkloadRisk | DatabaseRisk) -> Risk:
    """A newer coordinator may report a kind that this client does not have. It still needs a confirmation."""
    kind = next((kind for kind in RiskKind if kind == message.kind), RiskKind.DATABASE_VERSION)
    return Risk(kind, message.problem, message.remedy)
