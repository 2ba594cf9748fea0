"""Store the user's decision about the takeover of a local Docker Compose project.

The decision is a config in the project's namespace, so it outlives `down`.
"""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass

from cloudless.client.compose.deployment import Deployment
from cloudless.client.transport.rpc_catalog import GET_CONFIG, SET_CONFIG
from cloudless.rpc.v1.secret_pb2 import GetConfigRequest, SetConfigRequest

DECISION_CONFIG = "compose.moved-in"


@dataclass(frozen=True, slots=True)
class TakeoverDecision:
    """Whether the user accepted the takeover, and the claims that the decision covers."""

    is_accepted: bool
    claims: frozenset[str]


def find_decision(deployment: Deployment) -> TakeoverDecision | None:
    """Return the stored decision, or None if there is no valid decision."""
    if DECISION_CONFIG not in deployment.inventory.configs:
        return None
    request = GetConfigRequest(namespace=deployment.namespace, name=DECISION_CONFIG)
    value = deployment.client.call(GET_CONFIG, request).value
    with suppress(ValueError):
        if isinstance(document := json.loads(value), dict) and document:
            return TakeoverDecision(bool(document.get("taken")), frozenset(document.get("volumes", ())))
    return None


def save_decision(deployment: Deployment, decision: TakeoverDecision) -> None:
    value = json.dumps({"taken": decision.is_accepted, "volumes": sorted(decision.claims)}).encode()
    request = SetConfigRequest(namespace=deployment.namespace, name=DECISION_CONFIG, value=value)
    deployment.client.call(SET_CONFIG, request)
