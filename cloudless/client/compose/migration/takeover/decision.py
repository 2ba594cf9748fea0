"""Store the user's decision about the takeover of a local Docker Compose project.

The decision is a config in the project's namespace, so it outlives `down`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.transport.rpc_catalog import GET_CONFIG, SET_CONFIG
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.secret_pb2 import GetConfigRequest, SetConfigRequest

DECISION_CONFIG = "compose.moved-in"


@dataclass(frozen=True, slots=True)
class TakeoverDecision:
    """Whether the user accepted the takeover, the claims that the decision covers, and the old host names."""

    is_accepted: bool
    claims: frozenset[str]
    hostnames: Mapping[str, str] = field(default_factory=dict)


def find_decision(client: Client, cluster: ClusterFacts) -> TakeoverDecision | None:
    """Return the stored decision, or None if there is no valid decision."""
    if DECISION_CONFIG not in cluster.inventory.configs:
        return None
    request = GetConfigRequest(namespace=cluster.namespace, name=DECISION_CONFIG)
    value = client.call(GET_CONFIG, request).value
    with suppress(ValueError):
        if isinstance(document := json.loads(value), dict) and document:
            claims = frozenset(document.get("volumes", ()))
            return TakeoverDecision(bool(document.get("taken")), claims, document.get("hostnames", {}))
    return None


def save_decision(client: Client, namespace: str, decision: TakeoverDecision) -> None:
    document = {"taken": decision.is_accepted, "volumes": sorted(decision.claims)}
    if decision.hostnames:
        document["hostnames"] = decision.hostnames
    value = json.dumps(document).encode()
    request = SetConfigRequest(namespace=namespace, name=DECISION_CONFIG, value=value)
    client.call(SET_CONFIG, request)
