"""Deliver notifications or heartbeats to one destination, and store what was delivered.

A delivery is recorded after it has succeeded, so a crash between both steps repeats a message instead of losing it.
While etcd rejects writes, the record stays in memory. The coordinator stores it later, even if another coordinator has
become the sender, so the write is conditional but not fenced.
"""

from __future__ import annotations

from dataclasses import replace

from loguru import logger

from cloudless.coordinator.identity.secret_encryption import decrypt_destination_url
from cloudless.coordinator.monitoring.notifications.dependencies import NotifierDependencies
from cloudless.coordinator.monitoring.notifications.image_check import DailyImageCheck
from cloudless.core import keys
from cloudless.core.backoff import compute_backoff
from cloudless.core.model import NotificationDestination, NotificationStatus, PreviewRecord
from cloudless.core.monitoring.notifications.data_loss_events import queue_events
from cloudless.core.monitoring.notifications.destinations import (
    find_destination,
    get_destination,
    is_paused,
    status_of,
)
from cloudless.core.monitoring.notifications.messages import Message, describe_origin, format_report
from cloudless.core.monitoring.notifications.planner import NotificationPlanner
from cloudless.core.monitoring.notifications.sender import SenderSelection
from cloudless.core.monitoring.notifications.status_merge import merge_status
from cloudless.core.monitoring.problems.notification_problems import NOTIFICATION_FAILING
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.errors import CloudlessError

PERIOD_S = 5.0
HEARTBEAT_PERIOD_S = 60.0
RETRY_MIN_S, RETRY_MAX_S = 10.0, 120.0
COMMIT_TIMEOUT_S = 3.0


class DeliveryLoop:
    """Runs until its destination is deleted."""

    def __init__(self, dependencies: NotifierDependencies, name: str) -> None:
        self._dependencies = dependencies
        self._name = name
        self._clock = dependencies.clock
        self._view = dependencies.replica.machine
        self._destination = get_destination(self._view, name)
        self._planner = NotificationPlanner()
        self._image_check = DailyImageCheck(dependencies)
        self._stored = self._status = NotificationStatus()
        self._sender = SenderSelection(self._clock.monotonic_s())
        self._next_attempt_s = 0.0
        self._failures = 0

    async def run(self) -> None:
        while (destination := self._find_destination()) is not None:
            if destination != self._destination:
                self._destination, self._next_attempt_s, self._failures = destination, 0.0, 0
            self._sender.update(self._dependencies.observe(), self._clock.monotonic_s())
            if is_paused(self._view, destination):
                self._planner = NotificationPlanner()
            else:
                self._merge_stored_status()
                await (self._send_heartbeat() if destination.heartbeat else self._send_notification())
                await self._commit_status()
                await self._send_image_summary()
            await self._clock.sleep(PERIOD_S)

    def _find_destination(self) -> NotificationDestination | None:
        destination = find_destination(self._view, self._name)
        return destination if destination is not None and destination.uid == self._destination.uid else None

    def _is_leader(self) -> bool:
        return self._dependencies.observe().leader_id == self._dependencies.own_id

    async def _send_heartbeat(self) -> None:
        now_s = self._clock.monotonic_s()
        if self._sender.is_stable and self._is_leader() and now_s >= self._next_attempt_s:
            self._next_attempt_s = now_s + HEARTBEAT_PERIOD_S
            await self._deliver(None, self._status)

    async def _send_notification(self) -> None:
        own_id, now_s, is_leader = self._dependencies.own_id, self._clock.monotonic_s(), self._is_leader()
        is_sender = self._sender.may_send(own_id)
        if is_sender and is_leader:
            previews = [namespace for (namespace,) in self._view.entries_of(PreviewRecord)]
            self._status = queue_events(self._status, self._view.events.values(), previews)
        own_failure = f"{NOTIFICATION_FAILING}/{self._name}"
        problems = [problem for problem in self._dependencies.problems.list_all() if problem.id != own_failure]
        self._planner.update(self._status, problems, now_s)
        if is_sender and now_s >= self._next_attempt_s:
            report, delivered = self._planner.plan(self._clock.wall_ms(), is_leader=is_leader)
            # A stored status may list this warning for a single server, which needs no all-clear.
            if len(self._dependencies.observe().voters) == 1:
                report = replace(report, resolved=tuple(p for p in report.resolved if p.key != "few-voters/"))
            if report.is_empty:
                self._status = delivered
            else:
                await self._deliver(format_report(report, describe_origin(self._view, own_id)), delivered)
        elif is_leader:
            self._status = self._planner.record_impact(self._clock.wall_ms())

    async def _send_image_summary(self) -> None:
        """While deliveries fail, the retries are left to `_send_notification`."""
        is_sender = self._is_leader() and self._sender.may_send(self._dependencies.own_id)
        may_send = is_sender and self._destination.image_updates and not self._status.failing_since_ms
        message, delivered = self._image_check.poll(self._status, may_send=may_send)
        if message is None:
            self._status = delivered
        else:
            await self._deliver(message, delivered)
            await self._commit_status()

    async def _deliver(self, message: Message | None, delivered: NotificationStatus) -> None:
        """Send a message or a heartbeat. If that succeeds, the delivery state becomes `delivered`."""
        try:
            url = decrypt_destination_url(self._dependencies.issuer, self._destination)
            await self._dependencies.deliver(url, message)
        except CloudlessError as error:
            self._record_failure(error.message)
            return
        if message is not None:
            logger.info("sent a notification to destination {}: {}", self._name, message.title)
        self._status = replace(delivered, last_sent_at_ms=self._clock.wall_ms(), failing_since_ms=0, last_error="")
        self._failures = 0

    def _record_failure(self, reason: str) -> None:
        logger.warning("cannot send to the notification destination {}: {}", self._name, reason)
        self._failures += 1
        delay_max_s = HEARTBEAT_PERIOD_S if self._destination.heartbeat else RETRY_MAX_S
        self._next_attempt_s = self._clock.monotonic_s() + compute_backoff(self._failures, RETRY_MIN_S, delay_max_s)
        if self._is_leader():  # another coordinator may have failed only because it is cut off from the network
            since_ms = self._status.failing_since_ms or self._clock.wall_ms()
            self._status = replace(self._status, failing_since_ms=since_ms, last_error=reason)

    def _merge_stored_status(self) -> None:
        stored = status_of(self._view, self._name)
        self._status, self._stored = merge_status(self._stored, self._status, stored), stored

    async def _commit_status(self) -> None:
        self._merge_stored_status()
        if self._status == self._stored or not self._find_destination() or not self._dependencies.observe().leader_id:
            return
        status_key = keys.notification_status(self._name)
        read_keys = (status_key, keys.notification_destination(self._name))
        change = Change(
            puts=(PutRecord(status_key, self._status),),
            preconditions=tuple(Precondition(key, self._view.mod_revision(key)) for key in read_keys),
            reason=f"record the deliveries to destination {self._name}",
            routine=True,
        )
        try:
            await self._dependencies.committer.commit(change, timeout_s=COMMIT_TIMEOUT_S)
        except CloudlessError as error:
            logger.debug("cannot store the delivery state of destination {} yet: {}", self._name, error)
