"""Determine the ID with which a project is bound to a cluster."""

from __future__ import annotations

from cloudless.core.compose.safeguards.cluster_binding import build_binding_id
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse


def read_binding_id(status: GetStatusResponse) -> str:
    # A 0.14 coordinator reports a drill only as a problem. Delete this search in the release after 0.15.
    has_drill_problem = any(message.startswith("this cluster is a recovery drill") for message in status.problems)
    return build_binding_id(status.header.cluster_id, is_drill=status.drill or has_drill_problem)
