"""Restart the coordinator if its state replica stops updating while the local etcd member is responsive.

In that situation the fault must be in this process, so it restarts after one minute. Coordinators restart one at a time
in separate time slots. The timeout grows with each consecutive restart, because a restart may not help.

A coordinator that is disconnected from the majority is not considered stuck, because its etcd member does not serve
linearizable reads.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.watchdog.process_restart import RestartHistory, RestartRequired
from cloudless.core.backoff import compute_backoff
from cloudless.core.identity.etcd_restart_schedule import seconds_until_window
from cloudless.errors import CloudlessError
from cloudless.ports import Clock, Store


@dataclass(frozen=True, slots=True)
class ReplicaWatchdogSettings:
    """Timing settings for detecting a stalled state replica.

    - `timeout_s`: how long the replica may be stalled. It doubles with each consecutive restart, up to `timeout_max_s`.
    - `stale_s`: the staleness from which the replica counts as stalled.
    - `loading_factor`: the multiplier for the timeout while the replica is still loading.
    - `healthy_after_s`: how long the replica must be healthy before the count of consecutive restarts is reset.
    """

    timeout_s: float = 60.0
    timeout_max_s: float = 3600.0
    stale_s: float = 5.0
    loading_factor: float = 10.0
    healthy_after_s: float = 600.0
    poll_period_s: float = 1.0
    read_timeout_s: float = 1.0


class ReplicaWatchdog:
    """Detects a stalled state replica and triggers a restart of the coordinator.

    `connect` opens a separate connection to the store, because the existing connection may be the cause of the hang.
    `voters` returns the coordinators that share the restart time slots. `before_restart` is called just before `run`
    raises RestartRequired.
    """

    def __init__(
        self,
        own_id: str,
        replica: Replica,
        clock: Clock,
        connect: Callable[[], Store],
        voters: Callable[[], frozenset[str]],
        before_restart: Callable[[RestartHistory], None],
        *,
        restarts: RestartHistory | None = None,
        settings: ReplicaWatchdogSettings | None = None,
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._clock = clock
        self._connect = connect
        self._voters = voters
        self._before_restart = before_restart
        self._settings = settings or ReplicaWatchdogSettings()
        self.restarts = restarts or RestartHistory()

    async def run(self) -> None:
        """Monitor the state replica, and raise RestartRequired if it is stalled for too long."""
        healthy_since_s = self._clock.monotonic_s()
        stuck_since_s: float | None = None
        while True:
            await self._clock.sleep(self._settings.poll_period_s)
            now_s = self._clock.monotonic_s()
            if self._replica.staleness_s < self._settings.stale_s:
                stuck_since_s = None
                if now_s - healthy_since_s > self._settings.healthy_after_s:
                    self.restarts = replace(self.restarts, in_a_row=0)
                continue
            healthy_since_s = now_s
            if not await self._is_store_responsive():
                stuck_since_s = None
                continue
            if stuck_since_s is None:
                stuck_since_s = now_s
            stuck_s = now_s - stuck_since_s
            if stuck_s >= self._current_timeout_s() and not seconds_until_window(
                self._own_id, self._voters(), self._clock.wall_ms() / 1000
            ):
                restarts = self.restarts.with_restart(
                    f"the state replica did not update for {stuck_s:.0f} s although etcd was responding"
                )
                self._before_restart(restarts)
                raise RestartRequired(restarts)

    def _current_timeout_s(self) -> float:
        settings = self._settings
        timeout_s = compute_backoff(self.restarts.in_a_row + 1, settings.timeout_s, settings.timeout_max_s)
        return timeout_s if self._replica.loaded.is_set() else settings.loading_factor * timeout_s

    async def _is_store_responsive(self) -> bool:
        try:
            store = self._connect()
        except OSError:  # for example, the open file limit prevents loading the client certificate
            return False
        try:
            await store.current_revision(timeout_s=self._settings.read_timeout_s)
        except CloudlessError:
            return False
        finally:
            with suppress(CloudlessError):
                await store.close()
        return True
