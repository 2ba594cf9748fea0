"""Run one independent delivery loop for each notification destination.

Every coordinator runs these loops, because the loss of the leader must be reported too.
"""

from __future__ import annotations

import asyncio

from cloudless.coordinator.monitoring.notifications.delivery_loop import DeliveryLoop
from cloudless.coordinator.monitoring.notifications.dependencies import NotifierDependencies
from cloudless.core.model import NotificationDestination

PERIOD_S = 5.0


async def run_notifier(dependencies: NotifierDependencies) -> None:
    loops: dict[str, asyncio.Task[None]] = {}
    async with asyncio.TaskGroup() as group:
        while True:
            loops = {name: task for name, task in loops.items() if not task.done()}
            for (name,) in dependencies.replica.machine.entries_of(NotificationDestination):
                if name not in loops:
                    loops[name] = group.create_task(DeliveryLoop(dependencies, name).run(), name=f"notify-{name}")
            await dependencies.clock.sleep(PERIOD_S)
