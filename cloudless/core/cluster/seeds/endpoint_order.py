"""Order coordinator endpoints by priority, then by weighted random choice (RFC 2782).

Without SRV records, all endpoints have the same priority and weight, so the order is a plain shuffle.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

# RFC 2782 requires that a record with weight 0 still has a small chance of being chosen.
_MIN_WEIGHT = 0.01


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A `host:port` address with an SRV priority and weight.

    Lower priorities are tried first. `weight` is the endpoint's share among endpoints with the same priority.
    """

    address: str
    priority: int = 0
    weight: int = 1


def order_endpoints(endpoints: Iterable[Endpoint], draw: Callable[[], float]) -> list[Endpoint]:
    """Return the endpoints in the order in which to try them.

    `draw` returns a random number in [0, 1) and is called once per endpoint.
    """
    # Weighted sampling: each key -ln(u)/w is the smallest with probability w/sum(w). -u**(1/w) gives the same order.
    keyed = [
        (endpoint.priority, -((1.0 - draw()) ** (1.0 / max(endpoint.weight, _MIN_WEIGHT))), endpoint)
        for endpoint in endpoints
    ]
    return [endpoint for _, _, endpoint in sorted(keyed, key=lambda item: item[:2])]


def merge_endpoints(seeds: Iterable[Endpoint], learned: Iterable[str]) -> list[Endpoint]:
    """Merge the configured and the discovered coordinator addresses into one list without duplicates.

    Seeds keep their priority. A learned address that is not a seed gets the best seed priority, because an address from
    the cluster is as reliable as a DNS record.
    """
    merged: dict[str, Endpoint] = {}
    for endpoint in seeds:
        existing = merged.get(endpoint.address)
        if existing is None or endpoint.priority < existing.priority:
            merged[endpoint.address] = endpoint
    best = min((endpoint.priority for endpoint in merged.values()), default=0)
    for address in learned:
        merged.setdefault(address, Endpoint(address, best))
    return list(merged.values())
