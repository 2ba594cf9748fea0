"""Determine the ID with which a project is bound to a cluster."""

from __future__ import annotations

from cloudless.core.compose.safeguards.cluster_binding import build_binding_id
from cloudless.core.legacy_messages import reports_drill
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse


def read_binding_id(status: GetStatusResponse) -> str:
    is_drill = status.drill or any(map(reports_drill, status.problems))
    return build_binding_id(status.header.cluster_id, is_drill=is_drill)
