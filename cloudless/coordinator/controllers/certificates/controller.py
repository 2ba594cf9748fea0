"""Start an attempt for each host whose certificate is due, and tidy up the records of those that need none.

Every host has a task of its own, so one that the authority is slow about holds up no other.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from cloudless.adapters.acme.session import AcmeSession
from cloudless.coordinator.agents.proxy_secrets import affects_proxy_secrets
from cloudless.coordinator.controllers.certificates.issuing import Issuing, OpenSession, WaitApplied
from cloudless.coordinator.controllers.certificates.ledger import Ledger, LedgerParts
from cloudless.coordinator.controllers.controller import wait_for_any
from cloudless.coordinator.controllers.set_aside import SetAside
from cloudless.coordinator.state.apply import commit_changes
from cloudless.coordinator.state.commit import Committer
from cloudless.core.keys import Kind
from cloudless.core.network.certificates.sources import TlsHost, map_tls_hosts
from cloudless.core.network.certificates.upkeep import plan_upkeep
from cloudless.core.state import Applied
from cloudless.errors import Fenced

AT_ONCE_MAX = 16
"""Attempts at one issuer."""
LOOK_PAUSE_S = 0.05
"""Between two looks at all hosts, however much changes."""


class _Attempt(NamedTuple):
    issuer: str
    task: asyncio.Task[None]


class RouteCertificateController:
    """A controller of the leader."""

    def __init__(
        self,
        parts: LedgerParts,
        set_aside: SetAside,
        wait_applied: WaitApplied,
        open_session: OpenSession = AcmeSession,
    ) -> None:
        self._parts = parts
        self._set_aside = set_aside
        self._wait_applied = wait_applied
        self._open_session = open_session
        self._changed = asyncio.Event()
        self._running: dict[str, _Attempt] = {}

    async def run(self, term: int, committer: Committer) -> None:
        replica, clock = self._parts.replica, self._parts.clock
        ledger = Ledger(self._parts, term, committer)
        issuing = Issuing(replica.machine, ledger, clock, self._wait_applied, self._open_session)
        stop_listening = replica.listen(self._on_applied)
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    self._changed.clear()
                    await wait_for_any(self._changed, await self._look(group, issuing, committer))
                    await clock.sleep(LOOK_PAUSE_S)
        finally:
            stop_listening()

    def _on_applied(self, applied: Applied) -> None:
        settings_changed = not applied.kinds.isdisjoint((Kind.NETWORK, Kind.AUTHORITY))
        if settings_changed or any(map(affects_proxy_secrets, applied.transitions)):
            self._changed.set()

    async def _look(self, group: asyncio.TaskGroup, issuing: Issuing, committer: Committer) -> float:
        """Do what is due; return the seconds until more may be."""
        view, now_ms = self._parts.replica.machine, self._parts.clock.wall_ms()
        hosts = map_tls_hosts(view)
        self._running = {host: one for host, one in self._running.items() if not one.task.done()}
        for host, attempt in self._running.items():
            if host in hosts and hosts[host].issuer != attempt.issuer:
                attempt.task.cancel()
        upkeep = plan_upkeep(view, hosts, self._running, now_ms)
        pause_s = (upkeep.next_look_ms - now_ms) / 1000
        for wanted in upkeep.due:
            if rests_s := self._set_aside.rests_s(f"certificate {wanted.host}"):
                pause_s = min(pause_s, rests_s)
            elif sum(one.issuer == wanted.issuer for one in self._running.values()) < AT_ONCE_MAX:
                task = group.create_task(self._attempt(issuing, wanted), name="certificate")
                task.add_done_callback(lambda _: self._changed.set())
                self._running[wanted.host] = _Attempt(wanted.issuer, task)
        await commit_changes(committer, self._parts.replica, upkeep.changes)
        return pause_s

    async def _attempt(self, issuing: Issuing, wanted: TlsHost) -> None:
        try:
            await issuing.attempt(wanted)
        except Fenced:
            raise
        except Exception as error:
            self._set_aside.add(f"certificate {wanted.host}", error)
        else:
            self._set_aside.clear(f"certificate {wanted.host}")
