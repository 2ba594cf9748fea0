"""Keep the records of each DNS zone up to date. `core.network.public_dns` describes their ownership."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from loguru import logger

from cloudless.adapters.dns_providers.process import update_zone
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.identity.secret_encryption import decrypt_value
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.job_runner import Job, JobRunner
from cloudless.core import keys
from cloudless.core.backoff import compute_backoff
from cloudless.core.model import DnsZone, DnsZoneStatus
from cloudless.core.model.network.dns_zone import FAILING, PENDING
from cloudless.core.network.certificates.tls_hosts import map_routed
from cloudless.core.network.console.publication import list_reserved_hosts
from cloudless.core.network.public_dns.node_addresses import FlapDamper, list_healthy
from cloudless.core.network.public_dns.record_sets import Owner, RecordSet, Replacement, ZoneContents, is_challenge
from cloudless.core.network.public_dns.zone_catalog import get_status, is_paused
from cloudless.core.network.public_dns.zone_plan import (
    ZoneGoal,
    describe_names,
    list_hosts,
    map_challenges,
    plan_swaps,
    plan_transactions,
)
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import find_record, list_records, record_unchanged
from cloudless.core.state.preview_catalog import is_former_preview_host
from cloudless.errors import CloudlessError, Conflict
from cloudless.ports import Clock

POLL_PERIOD_S = 1.0
READ_PERIOD_S = 60.0
RETRY_DELAY_S = 2.0
UNUSED_RETENTION_S = 3600.0
"""Resolvers cache a missing name for a long time, so the records outlast a short `compose down`."""
WRITES_MAX = 2
"""A name needs one write to add values and one to delete values."""
_SUPERSEDED = "another copy of this cluster has taken them over; to take them back, run `cloudless dns adopt HOST`"

UpdateZone = Callable[
    [DnsZone, str, Mapping[str, Sequence[Replacement]]], Awaitable[tuple[list[RecordSet], dict[str, str]]]
]


@dataclass(frozen=True, slots=True)
class DnsZoneController:
    replica: Replica
    issuer: Issuer
    clock: Clock
    update_zone: UpdateZone = update_zone

    async def run(self, term: int, committer: Committer) -> None:
        jobs = JobRunner(self.replica, committer, self.clock)
        updaters: dict[str, _ZoneUpdater] = {}

        async def reconcile() -> float | None:
            view = self.replica.machine
            zones = {zone.name: zone for zone in list_records(view, DnsZone) if not is_paused(view, zone)}
            for name in updaters.keys() - zones.keys():
                updaters.pop(name).cancel()
            for name, zone in zones.items():
                if name not in updaters:
                    updaters[name] = _ZoneUpdater(self, jobs, term, get_status(view, name))
                await updaters[name].reconcile(zone)
            return POLL_PERIOD_S if zones else None

        await jobs.run(reconcile, lambda applied: applied.kinds & {keys.Kind.DNS_ZONE, keys.Kind.CLUSTER, None})


class _ZoneUpdater:
    """A new leader restarts all timers, which only delays a deletion or a reboot."""

    def __init__(self, controller: DnsZoneController, jobs: JobRunner, term: int, status: DnsZoneStatus) -> None:
        self._controller = controller
        self._view, self._now_s = controller.replica.machine, controller.clock.monotonic_s
        self._jobs, self._term, self._status = jobs, term, status
        self._damper = FlapDamper()
        self._job: Job | None = None
        self._goal: ZoneGoal | None = None
        self._due_s, self._failures = -math.inf, 0
        self._published_at_s = dict.fromkeys(status.cached_addresses, self._now_s())
        self._is_verified = False
        """Whether the zone was read after the last write. Until then, no address counts as withdrawn."""
        self._unused_since_s: dict[str, float] = {}

    def cancel(self) -> None:
        if self._job is not None:
            self._job.cancel()

    async def reconcile(self, zone: DnsZone) -> None:
        goal = self._build_goal(zone)
        if (self._job is None or self._job.done()) and (goal != self._goal or self._now_s() >= self._due_s):
            self._goal, self._due_s = goal, self._now_s() + READ_PERIOD_S
            self._job = self._jobs.start(f"updating DNS zone {zone.name}", self._update(goal))
        await self._save_status(zone)

    def _build_goal(self, zone: DnsZone) -> ZoneGoal:
        view, now_s, hosts = self._view, self._now_s(), list_hosts(self._view, zone)
        published = {name.name for name in self._status.names if name.values and not is_challenge(name.name)}
        unused = published - {*map_routed(view), *list_reserved_hosts(view)}
        earlier = {} if view.quarantined else self._unused_since_s  # An unreadable workload may have the route.
        self._unused_since_s = {name: earlier.get(name, now_s) for name in unused}
        return ZoneGoal(
            zone=zone,
            hosts=hosts,
            addresses=self._damper.select_addresses(view, zone, now_s),
            has_proxy=bool(list_healthy(view)),
            challenges=map_challenges(view, hosts),
            unused=unused,
            expired={
                name
                for name in unused
                if now_s >= self._unused_since_s[name] + UNUSED_RETENTION_S or is_former_preview_host(view, name)
            },
        )

    async def _update(self, goal: ZoneGoal) -> None:
        try:
            contents, errors = await self._write_records(goal)
        except Conflict as error:
            self._is_verified = True
            self._status = replace(self._status, names=(), error=error.message, generation=goal.zone.generation)
            return
        except CloudlessError as error:
            if self._failures:  # A single failure is not reported.
                self._status = replace(self._status, error=error.message)
            self._schedule_retry()
            raise
        self._is_verified = True
        names = tuple(describe_names(goal, contents, errors))
        self._status = replace(self._status, names=names, error="", generation=goal.zone.generation)
        if errors:
            self._schedule_retry()
        else:
            self._failures = 0
        await self._end_adoptions(goal.zone)

    def _schedule_retry(self) -> None:
        self._failures += 1
        self._due_s = self._now_s() + compute_backoff(self._failures, RETRY_DELAY_S, READ_PERIOD_S)

    async def _write_records(self, goal: ZoneGoal) -> tuple[ZoneContents, dict[str, str]]:
        """Return the zone as it was read after the last write, and an error for each name that is still outdated."""
        contents, errors = await self._call_provider(goal.zone, {})
        failing = {name.name for name in self._status.names if name.state == FAILING}
        for _ in range(WRITES_MAX):
            planned = plan_transactions(goal, contents)
            # The worker gives up after a few errors, so the names that failed before come last.
            names = sorted((name for name in planned if name not in errors), key=failing.__contains__)
            if not names:
                break
            contents, failed = await self._apply(goal, {name: planned[name] for name in names})
            errors |= failed
        if swaps := plan_swaps(goal, contents, errors):
            contents, failed = await self._apply(goal, swaps)
            errors |= failed
        ignored = "the provider accepted a change, but does not list it"
        return contents, {name: errors.get(name, ignored) for name in plan_transactions(goal, contents)}

    async def _apply(
        self, goal: ZoneGoal, transactions: Mapping[str, Sequence[Replacement]]
    ) -> tuple[ZoneContents, dict[str, str]]:
        self._is_verified = False
        self._published_at_s |= dict.fromkeys(goal.addresses, self._now_s())
        await self._save_status(goal.zone)
        await self._controller.replica.require_latest_term(self._term)
        logger.info("updating the DNS records of {}", ", ".join(transactions))
        return await self._call_provider(goal.zone, transactions)

    async def _call_provider(
        self, zone: DnsZone, transactions: Mapping[str, Sequence[Replacement]]
    ) -> tuple[ZoneContents, dict[str, str]]:
        assert zone.secret is not None
        assert self._view.cluster is not None
        owner = Owner(self._view.cluster.id, zone.claimed_at_ms)
        secret = decrypt_value(self._controller.issuer, zone.secret, keys.dns_zone(zone.name)).decode()
        records, errors = await self._controller.update_zone(zone, secret, transactions)
        contents = ZoneContents(zone.name, records, owner)
        if contents.is_superseded():
            raise Conflict(_SUPERSEDED)
        return contents, errors

    async def _end_adoptions(self, zone: DnsZone) -> None:
        """An adoption must not also cover the records that someone adds later."""
        unfinished = {name.name for name in self._status.names if name.state in (PENDING, FAILING)}
        if (updated := replace(zone, adopting=tuple(filter(unfinished.__contains__, zone.adopting)))) != zone:
            await self._put(zone, PutRecord(keys.dns_zone(zone.name), updated))

    async def _save_status(self, zone: DnsZone) -> None:
        now_s, names = self._now_s(), self._status.names
        published = {value for name in names if not is_challenge(name.name) for value in name.values}
        expired_s = now_s - zone.settings.ttl_s - zone.settings.propagation_s - POLL_PERIOD_S
        recent = {address: at_s for address, at_s in self._published_at_s.items() if at_s > expired_s}
        self._published_at_s = recent | dict.fromkeys(published if self._is_verified else {*published, *recent}, now_s)
        status = replace(self._status, cached_addresses=tuple(sorted(recent.keys() - published)))
        if status != get_status(self._view, zone.name):
            await self._put(zone, PutRecord(keys.dns_zone_status(zone.name), status))

    async def _put(self, zone: DnsZone, put: PutRecord) -> None:
        if find_record(self._view, DnsZone, zone.name) == zone:
            unchanged = record_unchanged(self._view, keys.dns_zone(zone.name))
            reason = f"record the state of DNS zone {zone.name}"
            await self._jobs.commit(Change(puts=(put,), preconditions=(unchanged,), reason=reason, routine=True))
