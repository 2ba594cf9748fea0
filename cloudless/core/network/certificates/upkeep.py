"""What the leader has to do about certificates now: which hosts are due, and which records are needed no more."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from cloudless.core.model import IssuedCertificate
from cloudless.core.network.certificates.clocks import follow_clock
from cloudless.core.network.certificates.orders import DAY_MS, next_try_ms, order_at
from cloudless.core.network.certificates.records import INTERNAL, find_issued, key_of, list_issued, plan_put, unchanged
from cloudless.core.network.certificates.sources import TlsHost
from cloudless.core.network.certificates.status import find_obstacle
from cloudless.core.plan import Change
from cloudless.core.state.view import View

KEPT_MS = 30 * DAY_MS
"""An ACME certificate outlives its route, which may come back, and the week in which duplicates are counted."""
KEPT_OTHERS_MS = DAY_MS
LOOK_PERIOD_MS = 30_000
WAITING_LOOK_PERIOD_MS = 1_000
"""While a host waits for a proxy."""


@dataclass(frozen=True, slots=True)
class Upkeep:
    """`due` begins with the hosts that have failed least."""

    due: tuple[TlsHost, ...]
    changes: tuple[Change, ...]
    next_look_ms: int


def plan_upkeep(view: View, hosts: Mapping[str, TlsHost], busy: Collection[str], now_ms: int) -> Upkeep:
    """Plan for `hosts`, which are those of `view`. The `busy` ones have an attempt under way, and are left alone."""
    issuers = {host: wanted.issuer for host, wanted in hosts.items() if wanted.issuer}
    due, waits, looks_ms = [], {}, [now_ms + LOOK_PERIOD_MS]
    for host in (host for host in issuers if host not in busy):
        record = find_issued(view, host) or IssuedCertificate(host=host)
        if (due_ms := next_try_ms(record, issuers[host])) > now_ms:
            looks_ms.append(due_ms)
        elif (obstacle := find_obstacle(view, hosts[host], now_ms)) is None:
            order = order_at(record, issuers[host])
            due.append((order.refusals + order.attempts, host))
        elif obstacle.passing:
            looks_ms.append(now_ms + WAITING_LOOK_PERIOD_MS)
            if obstacle.timed and not record.waiting_since_ms:
                waits[host] = plan_put(view, replace(record, waiting_since_ms=now_ms), f"{host} waits for proxies")
    idle = (record for record in list_issued(view) if record.host not in busy and record.host not in waits)
    tidyings = (_plan_tidying(view, record, issuers.get(record.host, ""), now_ms) for record in idle)
    changes = (*waits.values(), *filter(None, tidyings))
    return Upkeep(tuple(hosts[host] for _, host in sorted(due)), changes, min(looks_ms))


def _plan_tidying(view: View, record: IssuedCertificate, issuer: str, now_ms: int) -> Change | None:
    tidy = follow_clock(record, now_ms)
    tidy = replace(tidy, unused_since_ms=0 if issuer else tidy.unused_since_ms or now_ms)
    if not issuer:
        tidy = replace(tidy, waiting_since_ms=0)
    if tidy.order is not None and tidy.order.directory != issuer:
        tidy = replace(tidy, order=replace(tidy.order, token="", answer=""))
    kept_ms = KEPT_OTHERS_MS if record.issuer in ("", INTERNAL) and not record.duplicates_ms else KEPT_MS
    if not issuer and now_ms - tidy.unused_since_ms >= kept_ms:
        key, reason = key_of(record), f"delete the unused certificate of {record.host}"
        return Change(deletes=(key,), preconditions=(unchanged(view, key),), reason=reason)
    return plan_put(view, tidy, f"tidy the record of {record.host}") if tidy != record else None
