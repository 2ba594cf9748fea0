"""Restart the local etcd member when it must trust a new certificate authority.

etcd reads its trusted CAs only at startup. To preserve the quorum, members restart one at a time
(`core.identity.etcd_restart_schedule`) and only while all other members are healthy, although a member that stays
unhealthy does not delay the restart indefinitely. Leadership is transferred first, so that clients do not have to wait
for an election.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from loguru import logger

from cloudless.adapters.etcd_process.supervisor import MemberSupervisor
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.core.identity.etcd_restart_schedule import WINDOW_S, seconds_until_window
from cloudless.errors import CloudlessError, MemberFailed
from cloudless.ports import Clock

SETTLE_S = 3.0
"""Delay before a restart. The peer CA and the client CA are rotated in quick succession, so one restart covers both."""
UNHEALTHY_WAIT_MAX_S = 120.0
HAND_OVER_S = 2.0
GRACE_S = 1.0
"""Grace period for stopping etcd. Killing it is safe, because it is no longer the leader and its writes are on disk."""


class MemberRestarter:
    """Restarts the local etcd member on request. `hand_over` transfers the leadership if this coordinator has it."""

    def __init__(
        self,
        own_id: str,
        supervisor: MemberSupervisor,
        members: Members,
        hand_over: Callable[[], Awaitable[None]],
        clock: Clock,
    ) -> None:
        self._own_id = own_id
        self._supervisor = supervisor
        self._members = members
        self._hand_over = hand_over
        self._clock = clock
        self._requested = asyncio.Event()

    def request_restart(self) -> None:
        """Schedule a restart of the etcd member."""
        self._requested.set()

    async def run(self) -> None:
        """Restart the etcd member each time a restart is requested, until canceled."""
        while True:
            await self._requested.wait()
            await self._clock.sleep(SETTLE_S)
            await self._await_turn()
            self._requested.clear()
            await self._transfer_leadership()
            logger.info("restarting etcd so that it trusts the new certificate authority")
            try:
                async with self._members.pause_changes():
                    await self._supervisor.restart(grace_s=GRACE_S)
            except MemberFailed as error:  # etcd is permanently down; the supervisor reports why and shuts down
                logger.warning("cannot restart etcd to load the new certificate authority: {}", error)

    async def _await_turn(self) -> None:
        started_s = self._clock.monotonic_s()
        while True:
            pause_s = seconds_until_window(self._own_id, self._members.voters(), self._clock.wall_ms() / 1000)
            if pause_s <= 0:
                unhealthy = self._find_unhealthy()
                if not unhealthy or self._clock.monotonic_s() - started_s > UNHEALTHY_WAIT_MAX_S:
                    return
                logger.info(
                    "delaying the etcd restart for the new certificate authority; unhealthy members: {}", unhealthy
                )
                pause_s = WINDOW_S
            await self._clock.sleep(pause_s)

    def _find_unhealthy(self) -> str:
        others = [view for view in self._members.views() if view.name != self._own_id and not view.learner]
        return ", ".join(view.name or f"{view.id:x}" for view in others if not view.healthy)

    async def _transfer_leadership(self) -> None:
        for transfer in (self._hand_over, self._members.transfer_raft_leadership):
            with contextlib.suppress(CloudlessError, TimeoutError):
                async with asyncio.timeout(HAND_OVER_S):
                    await transfer()
