"""Run an incident with a visitor who knows only the host name, and caches its addresses for the whole TTL."""

import time
from dataclasses import dataclass

from tests.faults.scorecard.row import SiteIncident
from tests.waiting import wait_until

TTL_S = 30


class CachingResolver:
    """Models the worst case: a response from just before a change is used until its TTL ends."""

    def __init__(self, knot, name):
        self._knot, self._name, self._responses = knot, name, []
        self.was_empty = False

    def __call__(self):
        self._responses.append((time.monotonic(), addresses := self._knot.query(self._name, "A")))
        self.was_empty |= not addresses
        return next(found for at_s, found in self._responses if found and at_s > time.monotonic() - TTL_S)


@dataclass(frozen=True)
class WithManagedDns:
    incident: SiteIncident
    places_orders: bool = True

    def prepare(self, shop):
        knot = shop.testbed.add_dns_zone(name := f"{shop.name}.test", shop.name)
        wait_until(lambda: knot.query(name, "A") == sorted(shop.testbed.addresses))
        shop.visitor.resolve, shop.visitor.places_orders = CachingResolver(knot, name), self.places_orders
        self.incident.prepare(shop)

    def run(self, shop):
        try:
            yield from self.incident.run(shop)
        finally:
            shop.testbed.cluster.cli("dns", "delete", f"{shop.name}.test")
        if failures := shop.visitor.list_failures():
            span_s = max(request.ended_s for request in failures) - failures[0].started_s
            shop.notes.append(f"The last failure ended {span_s:.0f} s after the first one started.")
        if shop.visitor.resolve.was_empty:
            yield "The host name had no address."

    def find_expected_notification(self, shop):
        return self.incident.find_expected_notification(shop)
