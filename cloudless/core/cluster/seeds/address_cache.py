"""Cache the coordinator addresses that the cluster reports. Clients then keep working if their configured addresses
(seeds) become outdated.

The cluster lists all its coordinators by ID, but includes an API address only for those that are currently up. The
cache keeps the last known address of a coordinator that is down, and drops a coordinator that is no longer listed.
Entries that have not been confirmed for `AGE_MAX_MS` expire.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

KNOWN_MAX = 32
"""Maximum number of cached coordinators. A cluster has at most seven voters; the rest is for joining coordinators."""
AGE_MAX_MS = 30 * 24 * 3_600_000
CONFIRM_EVERY_MS = 3_600_000
"""Minimum interval between updates of a confirmation time. This avoids disk writes when nothing has changed."""


@dataclass(frozen=True, slots=True)
class KnownCoordinator:
    """A coordinator's API address and the wall-clock time at which the cluster last confirmed it."""

    id: str
    address: str
    confirmed_ms: int = 0


def update_cache(
    known: Iterable[KnownCoordinator], reported: Mapping[str, str], now_ms: int
) -> tuple[KnownCoordinator, ...]:
    """Merge the coordinator list that the cluster reported into the address cache, and return the new cache.

    `reported` maps IDs to addresses, with "" for an unknown address. An empty list is ignored, because every cluster
    has at least one coordinator.
    """
    before = {entry.id: entry for entry in known}
    if not reported:
        return tuple(sorted(before.values(), key=lambda entry: entry.id))
    after = []
    for id, address in reported.items():
        existing = before.get(id)
        if existing is None or (address and address != existing.address):
            if address:
                after.append(KnownCoordinator(id, address, now_ms))
        elif now_ms - existing.confirmed_ms >= CONFIRM_EVERY_MS or existing.confirmed_ms > now_ms:
            after.append(replace(existing, confirmed_ms=now_ms))
        else:
            after.append(existing)
    return prune_cache(after, now_ms)


def prune_cache(known: Iterable[KnownCoordinator], now_ms: int) -> tuple[KnownCoordinator, ...]:
    """Drop expired entries and limit the cache to the most recently confirmed coordinators."""
    unexpired = [entry for entry in known if now_ms - entry.confirmed_ms <= AGE_MAX_MS]
    newest = sorted(unexpired, key=lambda entry: (-entry.confirmed_ms, entry.id))[:KNOWN_MAX]
    return tuple(sorted(newest, key=lambda entry: entry.id))
