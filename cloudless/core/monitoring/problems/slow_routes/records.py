"""Read and update the records of slowdowns."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import Slowdown, SlowdownRecord, WorkloadRecord
from cloudless.core.model.network.slow_route import SLOWDOWN_MEMORY_MS
from cloudless.core.monitoring.problems.routes.route_facts import is_scaled_to_zero, name_of
from cloudless.core.monitoring.usage_history.route_traffic import RouteKey
from cloudless.core.network.maintenance.lookup import has_site
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, find_record, list_records, record_unchanged

RELAPSE_MS = 3_600_000
"""An ended slowdown supplies the usual times for this long. A night must reset them, or they would never adapt."""


def list_running_sites(view: View) -> list[WorkloadRecord]:
    records = (view.workloads[ref].record for ref in sorted(view.workloads))
    return [record for record in records if has_site(record) and not is_scaled_to_zero(record)]


def list_route_keys(record: WorkloadRecord) -> list[RouteKey]:
    names = (route.home_page for route in record.spec.service.routes if not route.redirect)
    return [RouteKey(name_of(record), name) for name in dict.fromkeys(names)]


def map_slowdowns(view: View, record: WorkloadRecord) -> dict[RouteKey, Slowdown]:
    """Return the latest slowdown of each current route. A deleted workload of the same name does not count."""
    stored = find_record(view, SlowdownRecord, record.namespace, record.name)
    slowdowns = {RouteKey(name_of(record), entry.route): entry for entry in stored.slowdowns} if stored else {}
    current = ((key, slowdowns[key]) for key in list_route_keys(record) if key in slowdowns)
    return {key: slowdown for key, slowdown in current if slowdown.reported_at_ms >= record.created_at_ms}


def plan_slowdown_records(
    view: View, sites: Collection[WorkloadRecord], updates: Mapping[RouteKey, Slowdown], now_ms: int
) -> Iterator[Change]:
    """Store the updates, and delete the slowdowns that have expired or whose routes are not among those of `sites`."""
    desired = {(record.namespace, record.workload): list[Slowdown]() for record in list_records(view, SlowdownRecord)}
    for site in sites:
        updated = {key: updates[key] for key in list_route_keys(site) if key in updates}
        slowdowns = (map_slowdowns(view, site) | updated).values()
        desired[site.namespace, site.name] = [entry for entry in slowdowns if not _has_expired(entry, now_ms)]
    for (namespace, workload), entries in desired.items():
        empty = SlowdownRecord(namespace=namespace, workload=workload)
        existing = find_record(view, SlowdownRecord, namespace, workload) or empty
        record = replace(existing, slowdowns=tuple(sorted(entries, key=lambda entry: entry.route)))
        if record != existing:
            key = keys.slowdowns(namespace, workload)
            yield Change(
                puts=(PutRecord(key, record),) if entries else (),
                deletes=() if entries else (key,),
                preconditions=(record_unchanged(view, key),),
                reason=f"update the slow routes of {namespace}/{workload}",
            )


def _has_expired(slowdown: Slowdown, now_ms: int) -> bool:
    """The absolute value prevents a timestamp from a wrong clock from keeping the record forever."""
    if slowdown.ended_at_ms:
        return abs(now_ms - slowdown.ended_at_ms) >= RELAPSE_MS
    return abs(now_ms - slowdown.reported_at_ms) >= SLOWDOWN_MEMORY_MS
