"""Hold this node's kernel rules, name server and proxy, and have them follow the service map."""

from __future__ import annotations

import asyncio

from cloudless.agent.network.part import NetworkParts
from cloudless.agent.tasks.hooks import TaskHooks
from cloudless.core.model import Instance, NodeNetwork, TaskDesired
from cloudless.ports import StartRequest


class ServiceNetwork(TaskHooks):
    """`load` it before tasks are recovered, then `run` it."""

    def __init__(self) -> None:
        self._parts = NetworkParts()

    async def load(self, parts: NetworkParts) -> None:
        self._parts = parts

    async def run(self) -> None:
        await asyncio.gather(asyncio.Event().wait(), *(part.run() for part in self._parts.by_name().values()))

    def describe(self) -> NodeNetwork:
        told = NodeNetwork()
        for part in self._parts.by_name().values():
            told = part.describe(told)
        return told

    async def take_down(self) -> None:
        for part in reversed(self._parts.by_name().values()):
            await part.take_down()

    async def before_start(self, desired: TaskDesired, request: StartRequest) -> StartRequest:
        for hook in self._parts.start_hooks:
            request = await hook.before_start(desired, request)
        return request

    async def after_start(self, desired: TaskDesired, instance: Instance) -> None:
        for hook in self._parts.start_hooks:
            await hook.after_start(desired, instance)
