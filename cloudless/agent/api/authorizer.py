"""Authorize calls to the agent's API. Only enrolled coordinators are allowed.

The agent receives the list of enrolled coordinators from the coordinators themselves. See
`core.identity.trusted_coordinators`. The one exception is another agent that downloads a snapshot or a write-ahead log
at the request of a coordinator.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from loguru import logger

from cloudless.adapters.pki.certificate import read_peer
from cloudless.core.identity.authorization import Forbidden
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.identity.trusted_coordinators import EnrolledCoordinators, authenticate_coordinator
from cloudless.errors import Denied, Unauthenticated, Unavailable

SEND_SNAPSHOT = "cloudless.rpc.v1.AgentSnapshotService/SendSnapshot"
RELAY_WAL = "cloudless.rpc.v1.AgentWalService/RelayWal"


class CoordinatorAuthorizer:
    """Authorizes every call and every stream message against the current list of enrolled coordinators.

    `find_enrolled` returns None until the list has been loaded.
    """

    def __init__(self, find_enrolled: Callable[[], EnrolledCoordinators | None] = lambda: None) -> None:
        self.find_enrolled = find_enrolled
        self.has_snapshot_offer: Callable[[str], bool] = lambda node_id: False
        self.is_wal_receiver: Callable[[str], bool] = lambda node_id: False

    def enter(self, method: str, context: Any) -> None:
        certificates = context.auth_context().get("x509_pem_cert") or (b"",)
        peer = read_peer(bytes(certificates[0]))
        is_agent = peer.identity.kind is IdentityKind.AGENT
        if method == SEND_SNAPSHOT and is_agent and self.has_snapshot_offer(peer.identity.name):
            return
        if method == RELAY_WAL and is_agent and self.is_wal_receiver(peer.identity.name):
            return
        enrolled = self.find_enrolled()
        if enrolled is None:
            raise Unavailable(
                "this agent has not loaded the list of authorized coordinators yet",
                hint="try again after the agent has started",
            )
        decision = authenticate_coordinator(enrolled, peer.identity, peer.key_hash)
        if decision is None:
            raise Unavailable(
                f"coordinator {peer.identity.subject} is not yet authorized to call this agent",
                hint="try again after the agent has fetched the latest list of authorized coordinators from "
                "another coordinator",
            )
        if isinstance(decision, Forbidden):
            logger.warning("client {} is not authorized to call {}: {}", peer.identity.subject, method, decision.reason)
            raise (Denied if decision.known else Unauthenticated)(decision.reason, hint=decision.hint)

    async def read(self, method: str, message: Any) -> None:
        return None

    def check(self, method: str, message: Any, context: Any) -> None:
        self.enter(method, context)
