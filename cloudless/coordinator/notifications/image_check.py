"""Run the daily image check of a destination in the background, so that a slow registry delays no other message."""

from __future__ import annotations

import asyncio

from cloudless.coordinator.notifications.dependencies import NotifierDependencies
from cloudless.core.model import NotificationStatus
from cloudless.core.notifications.image_summary import is_check_due, plan_summary
from cloudless.core.notifications.messages import Message, describe_origin
from cloudless.core.registry_images.deployed_images import DeployedImage


class DailyImageCheck:
    def __init__(self, dependencies: NotifierDependencies) -> None:
        self._dependencies = dependencies
        self._check: asyncio.Future[list[DeployedImage]] | None = None

    def poll(self, status: NotificationStatus, *, may_send: bool) -> tuple[Message | None, NotificationStatus]:
        """Start a check if one is due. Return any summary, and the delivery state after it has been sent."""
        dependencies, now_ms = self._dependencies, self._dependencies.clock.wall_ms()
        check, self._check = self._check, None
        if not (may_send and dependencies.check_images and is_check_due(status, now_ms)):
            if check is not None:
                check.cancel()
        elif check is not None and check.done():
            origin = describe_origin(dependencies.replica.machine, dependencies.own_id)
            return plan_summary(status, check.result(), origin, now_ms)
        else:
            self._check = check or asyncio.ensure_future(dependencies.check_images())
        return None, status
