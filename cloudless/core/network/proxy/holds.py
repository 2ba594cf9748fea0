"""Decide which upstreams are held, and until when.

An upstream has a gap while its service should run but has no ready task, or awaits a dependency. Each route holds
requests for its own time from the start of the gap, so a request that arrives late waits only for the remainder.

Gaps that follow each other within `STABLE_S` form a series. From the second gap of a series on, they share one hold
time, so a task that crashes soon after every start cannot keep its visitors waiting. The first gap is exempt, because
the restart of an application often directly follows that of its database.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from math import inf

from cloudless.core.model.service import resolve_hold_timeout_s
from cloudless.core.network.proxy.served_routes import list_upstream_uses
from cloudless.core.network.service_map import ServiceMap

REQUEST_BYTES = 130_000
"""The memory that Caddy needs for a held HTTPS request without a body."""
HELD_BYTES_MAX = 1000 * REQUEST_BYTES
"""The limit for all routes of a node. When it is reached, the hold that uses the most memory ends early."""
POSTPONEMENT_MAX_S = 30.0
STABLE_S = 5.0
_HTTP2_WINDOW_BYTES = 1 << 20


def estimate_memory_bytes(body_bytes: int) -> int:
    """Caddy makes several copies of a small body, and buffers a large one only up to the window of HTTP/2."""
    return REQUEST_BYTES + min(3 * body_bytes, _HTTP2_WINDOW_BYTES)


def list_gaps(services: ServiceMap) -> dict[str, float]:
    """Return the upstreams that have a gap, each with the longest hold time of its routes."""
    gaps: dict[str, float] = {}
    for use in list_upstream_uses(services):
        timeout_s = resolve_hold_timeout_s(use.route.hold_timeout_s)
        has_gap = use.target.should_run and (use.target.awaits_dependency or not use.tasks)
        has_visitors = use.owner.maintenance is None or use.owner.maintenance.allow_from
        if has_gap and timeout_s and has_visitors:
            gaps[use.name] = max(timeout_s, gaps.get(use.name, 0.0))
    return gaps


def map_maintenance_ranges(services: ServiceMap) -> dict[str, tuple[str, ...]]:
    """Return the upstreams that are in maintenance, each with the address ranges that still reach it."""
    own_uses = (use for use in list_upstream_uses(services) if use.target is use.owner)
    return {use.name: use.owner.maintenance.allow_from for use in own_uses if use.owner.maintenance}


@dataclass(slots=True)
class _Gap:
    since_s: float
    timeout_s: float
    is_over: bool = False
    is_repeated: bool = False

    @property
    def until_s(self) -> float:
        return self.since_s + self.timeout_s


@dataclass(frozen=True, slots=True)
class _EndedGap:
    ended_s: float
    used_s: float


@dataclass(slots=True)
class Holds:
    """The gaps of one proxy. A hold that has ended does not resume within the same gap."""

    _gaps: dict[str, _Gap] = field(default_factory=dict)
    _recent: dict[str, _EndedGap] = field(default_factory=dict)

    @property
    def held(self) -> set[str]:
        return {name for name, gap in self._gaps.items() if not gap.is_over}

    @property
    def expired(self) -> set[str]:
        return {name for name, gap in self._gaps.items() if gap.is_over}

    @property
    def until_s(self) -> float:
        """The end of the last hold."""
        return max((gap.until_s for gap in self._gaps.values() if not gap.is_over), default=-inf)

    def restore(self, started_at_s: Mapping[str, float]) -> None:
        """Continue the gaps of the previous agent. Call `update` next."""
        self._gaps = {name: _Gap(since_s, 0.0) for name, since_s in started_at_s.items()}

    def update(self, gaps: Mapping[str, float], now_s: float) -> None:
        """Apply the result of `list_gaps`."""
        for name in sorted(self._gaps.keys() - gaps.keys()):
            gap = self._gaps.pop(name)
            self._recent[name] = _EndedGap(now_s, now_s - gap.since_s if gap.is_repeated else 0.0)
        self._recent = {name: ended for name, ended in self._recent.items() if now_s - ended.ended_s < STABLE_S}
        for name, timeout_s in gaps.items():
            if previous := self._recent.pop(name, None):
                self._gaps[name] = _Gap(now_s - previous.used_s, timeout_s, is_repeated=True)
            gap = self._gaps.setdefault(name, _Gap(now_s, timeout_s))
            gap.timeout_s = timeout_s
        self.expire(now_s)

    def expire(self, now_s: float) -> None:
        for gap in self._gaps.values():
            gap.is_over |= now_s >= gap.until_s

    def end_early(self, upstream: str) -> None:
        if upstream in self._gaps:
            self._gaps[upstream].is_over = True

    def is_holding(self, upstream: str, timeout_s: float, now_s: float) -> bool:
        """Return whether the requests of a route with the hold time `timeout_s` must wait."""
        gap = self._gaps.get(upstream)
        return gap is not None and not gap.is_over and now_s < gap.since_s + timeout_s
