"""The connection, the prompts and the timings of one Compose command."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.client.compose.hooks import Hooks
from cloudless.client.compose.safeguards.risk_review import RiskReview
from cloudless.client.compose.stopwatch import Stopwatch
from cloudless.client.transport.sync_client import Client


@dataclass(frozen=True, slots=True, kw_only=True)
class Invocation:
    """`review` remembers the risks that the user has seen, so that none is reported twice."""

    client: Client
    namespace: str
    hooks: Hooks
    review: RiskReview
    stopwatch: Stopwatch
