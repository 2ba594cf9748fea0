"""Store the steps towards a certificate, each before the next is taken, and keep its keys sealed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import NamedTuple

from loguru import logger

from cloudless.adapters.pki.server_certificates import build_root, new_key_pem
from cloudless.coordinator.identity.issuer import Issuer
from cloudless.coordinator.identity.sealed_secrets import open_private_key, seal_private_key
from cloudless.coordinator.state.apply import commit_changes
from cloudless.coordinator.state.commit import Committer
from cloudless.coordinator.state.record_leases import RollingLease
from cloudless.coordinator.state.replica import Replica
from cloudless.core import keys
from cloudless.core.model import CertificateIssuer, EventRecord, IssuedCertificate, SecretVersion, Severity
from cloudless.core.network.certificates.records import INTERNAL, find_issued, find_issuer, plan_put
from cloudless.core.plan import Change, PutRecord
from cloudless.errors import LeaseLost, NoSpace, Unavailable
from cloudless.ports import Clock, Ids

STORE_PAUSES_S = (0.05, 0.2, 1.0, 2.0, 5.0)


class Event(NamedTuple):
    kind: str
    message: str
    severity: Severity = Severity.INFO


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerParts:
    """What a coordinator has of it in every term. `sealing`: it runs with TLS, so there is a cluster key."""

    own_id: str
    replica: Replica
    issuer: Issuer
    sealing: bool
    events: RollingLease
    clock: Clock
    ids: Ids


class Ledger:
    """The writes of one term. All raise Unavailable if the store does not take them, and Fenced."""

    def __init__(self, parts: LedgerParts, term: int, committer: Committer) -> None:
        self._parts = parts
        self._term = term
        self._committer = committer
        self._making_issuer = asyncio.Lock()

    def seal(self, key_pem: bytes, label: str) -> SecretVersion:
        return seal_private_key(self._parts.issuer.get_cluster_key() if self._parts.sealing else None, key_pem, label)

    def open(self, stored: SecretVersion, label: str) -> bytes:
        return open_private_key(self._parts.issuer, stored, label)

    async def require_issuer(self, issuer_id: str) -> tuple[str, bytes]:
        """Return an issuer's root ("" of an account) and key, which are stored before they are first used."""
        label = keys.certificate_issuer(issuer_id)
        async with self._making_issuer:
            for pause_s in STORE_PAUSES_S:
                view = self._parts.replica.machine
                if (held := find_issuer(view, issuer_id)) is not None:
                    return held.root_pem, self.open(held.key, label)
                key_pem = new_key_pem()
                root_pem = build_root(key_pem, self._parts.clock.wall_ms()) if issuer_id == INTERNAL else ""
                record = CertificateIssuer(id=issuer_id, key=self.seal(key_pem, label), root_pem=root_pem)
                await self._commit(plan_put(view, record, f"make the key of issuer {issuer_id}"), pause_s)
        raise Unavailable(f"the store does not take the key of issuer {issuer_id}")

    async def store(
        self, host: str, step: Callable[[IssuedCertificate], IssuedCertificate], event: Event | None = None
    ) -> IssuedCertificate:
        """Take a step from the host's record as it is, again if somebody else changes that meanwhile."""
        tried = None
        for pause_s in STORE_PAUSES_S:
            told = await self._build_event(host, event) if event is not None else ()
            view = self._parts.replica.machine
            held = find_issued(view, host) or IssuedCertificate(host=host)
            if held == tried:  # it was written, and only the answer was lost
                return held
            tried = step(held)
            change = plan_put(view, tried, f"a step towards the certificate of {host}")
            if await self._commit(replace(change, puts=(*change.puts, *told)), pause_s):
                if event is not None:
                    logger.log(event.severity.name, "certificate of {}: {}", host, event.message)
                return tried
        raise Unavailable(f"the store does not take the certificate of {host}")

    async def _commit(self, change: Change, pause_s: float) -> bool:
        try:
            if not await commit_changes(self._committer, self._parts.replica, (change,)):
                return True
        except LeaseLost:
            self._parts.events.forget()
        await self._parts.clock.sleep(pause_s)
        return False

    async def _build_event(self, host: str, event: Event) -> tuple[PutRecord, ...]:
        at_ms = self._parts.clock.wall_ms()
        record = EventRecord(
            id=f"{at_ms:013d}-{self._parts.ids.new()[:8]}",
            at_ms=at_ms,
            kind=event.kind,
            subject=f"certificate/{host}",
            message=event.message,
            severity=event.severity,
            source=self._parts.own_id,
            term=self._term,
        )
        with suppress(Unavailable, NoSpace):  # an event informs: for want of a lease no step is left out
            return (PutRecord(keys.event(record.id), record, await self._parts.events.current()),)
        return ()
