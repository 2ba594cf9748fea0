"""Run the daily image check of a destination in the background, so that a slow registry delays no other message."""

from __future__ import annotations

import asyncio

from loguru import logger

from cloudless.coordinator.monitoring.notifications.dependencies import NotifierDependencies
from cloudless.core.model import NotificationStatus
from cloudless.core.monitoring.notifications.image_summary import is_check_due, plan_summary
from cloudless.core.monitoring.notifications.messages import Message, describe_origin
from cloudless.core.registry_images.deployed_images import DeployedImage
from cloudless.core.state.preview_catalog import is_production

RETRY_S = 6 * 3600.0
"""Without this delay, a destination that rejects the summary would receive an endless series of recovery messages."""


class DailyImageCheck:
    def __init__(self, dependencies: NotifierDependencies) -> None:
        self._dependencies = dependencies
        self._check: asyncio.Future[list[DeployedImage]] | None = None
        self._next_check_s = 0.0

    def poll(self, status: NotificationStatus, *, may_send: bool) -> tuple[Message | None, NotificationStatus]:
        """Start a check if one is due. Return any summary, and the delivery state after it has been sent."""
        dependencies, now_ms = self._dependencies, self._dependencies.clock.wall_ms()
        check, self._check = self._check, None
        if not (may_send and dependencies.check_images and is_check_due(status, now_ms)):
            if check is not None:
                check.cancel()
        elif check is not None and check.done():
            self._next_check_s = dependencies.clock.monotonic_s() + RETRY_S
            view = dependencies.replica.machine
            origin = describe_origin(view, dependencies.own_id)
            try:
                images = [image for image in check.result() if is_production(view, image.namespace)]
                return plan_summary(status, images, origin, now_ms)
            except Exception:  # a bug in this check must not stop the notifications about outages
                logger.exception("cannot check the images for updates")
        elif dependencies.clock.monotonic_s() >= self._next_check_s:
            self._check = check or asyncio.ensure_future(dependencies.check_images())
        return None, status
