"""Apply the absolute start and end times of a log request."""

from __future__ import annotations

import time

from cloudless.core import feature_gates
from cloudless.core.state import Node
from cloudless.core.versions import has_reached, level_of
from cloudless.errors import UserError
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest

_JUST_NOW_S = 0.001


def resolve_range(request: ReadLogsRequest) -> None:
    """Derive `since_s`, which older agents need, and stop following if the range has already ended."""
    if request.since_ms:
        request.since_s = max(_JUST_NOW_S, time.time() - request.since_ms / 1000)
    request.follow = is_following(request)


def is_following(request: ReadLogsRequest) -> bool:
    """Return whether output that is written now belongs to the response."""
    return request.follow and not 0 < request.until_ms < time.time() * 1000


def require_until_support(request: ReadLogsRequest, node: Node | None) -> None:
    """Raise UserError if the node's agent would ignore the end of the range."""
    if not request.until_ms or node is None or node.info is None:
        return
    if not has_reached(level_of(node.info.version), feature_gates.LOGS_UNTIL):
        raise UserError(
            f"the agent on node {node.id} runs version {node.info.version}, which does not support an end time; "
            "upgrade the agent, or omit --until"
        )
