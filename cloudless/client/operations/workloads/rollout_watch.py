"""Read the rollouts of several workloads in rounds, where the first request of each round is a long poll."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace

from cloudless.client.operations.timeouts import get_limit_s
from cloudless.client.transport.concurrency import map_concurrently
from cloudless.client.transport.rpc_catalog import GET_ROLLOUT
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.workload_pb2 import GetRolloutRequest, GetRolloutResponse

WAIT_S = 1.0
"""Limits the delay for outcomes that depend on time, nodes or other workloads, and for leaving a frozen coordinator."""
WAIT_NAMES_MAX = 100


class RolloutWatch:
    """The state of one wait in a namespace. `blocked_s` is the time that the current round waited for a change."""

    def __init__(self, client: Client, namespace: str, timeout_s: float) -> None:
        self.client = client
        self.namespace = namespace
        self.blocked_s = 0.0
        self._deadline_s = time.monotonic() + get_limit_s(timeout_s)
        self._names: Sequence[str] = ()
        self._revisions: dict[str, int] = {}
        self._expires_at_s: dict[str, float] = {}

    def start_round(self, names: Sequence[str]) -> None:
        """Make the next `read` wait until one of the workloads has changed since it was last read."""
        can_wait = len(names) <= WAIT_NAMES_MAX and all(name in self._revisions for name in names)
        self._names, self.blocked_s = names if can_wait else (), 0.0

    def read(self, name: str, generation: int = 0) -> GetRolloutResponse:
        request = self._build_request(name, generation)
        self._names = ()
        method = replace(GET_ROLLOUT, attempt_s=GET_ROLLOUT.attempt_s + request.wait_s)
        response = self.client.call(method, request, timeout_s=self.client.timeout_s + request.wait_s)
        self.blocked_s += response.waited_s
        self._revisions[name] = response.header.revision
        self._expires_at_s[name] = time.monotonic() + min(response.available_in_s or WAIT_S, WAIT_S)
        return response

    def read_all(self, generations: Mapping[str, int]) -> dict[str, GetRolloutResponse]:
        """Read a whole round. After a long poll, the other workloads are read concurrently."""
        names = list(generations)
        responses = {name: self.read(name, generations[name]) for name in names[:1] if self._names}
        others = names[len(responses) :]
        results = map_concurrently(lambda name: self.read(name, generations[name]), others)
        return responses | dict(zip(others, results, strict=True))

    def _build_request(self, name: str, generation: int) -> GetRolloutRequest:
        request = GetRolloutRequest(namespace=self.namespace, name=name, generation=generation, wait_s=0)
        if self._names:
            until_s = min(self._deadline_s, *(self._expires_at_s[watched] for watched in self._names))
            request.wait_s = max(0.0, until_s - time.monotonic())
            request.wait_revision = min(self._revisions[watched] for watched in self._names)
            request.wait_names.extend(self._names)
        return request
