"""Check which digests the deployed tags point to.

All callers of a coordinator share one lookup and one cached result for each tag and login. The number of registry
requests therefore does not depend on the number of callers. Nothing is written to etcd.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass

from cloudless.coordinator.api.registry_images.node_images import NodeImages, can_find_images
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.core.registry_images.deployed_images import (
    DeployedImage,
    ImageState,
    TagCheck,
    compare_image,
    list_deployed_images,
)
from cloudless.core.registry_images.lookups import list_eligible_nodes
from cloudless.core.registry_logins import find_effective_login

CACHE_TTL_S = 3600.0
FAILURE_TTL_S = 300.0
CHECK_TIMEOUT_S = 600.0
CONCURRENT_LOOKUPS = 8
NODE_ATTEMPTS = 3
_UNFINISHED = TagCheck(error="the check is still running; try again in a minute")


@dataclass(frozen=True, slots=True)
class _Lookup:
    """`generations` maps the UIDs of all workloads to their task generations at the start of the lookup."""

    task: asyncio.Task[TagCheck]
    started_at_s: float
    generations: Mapping[str, int]

    def find_result(self, image: DeployedImage) -> TagCheck | None:
        """A later deployment may have a newer digest than this lookup, which must not be offered as an update."""
        if not self.task.done():
            return None
        check = self.task.result()
        is_unchanged = all(self.generations.get(record.uid) == record.task_generation for record in image.workloads)
        return check if is_unchanged or check.digest == image.digest else None


class TagChecker:
    def __init__(self, access: StateAccess, nodes: NodeImages) -> None:
        self._access = access
        self._nodes = nodes
        self._slots = asyncio.Semaphore(CONCURRENT_LOOKUPS)
        self._lookups: dict[tuple[str, str, int], _Lookup] = {}

    async def check(
        self, namespace: str = "", max_age_s: float = CACHE_TTL_S, timeout_s: float = CHECK_TIMEOUT_S
    ) -> list[DeployedImage]:
        """Return the images in the order of ImageState. Lookups continue after a timeout or a cancellation."""
        view = self._access.view
        self._lookups = {key: item for key, item in self._lookups.items() if not self._has_expired(item, CACHE_TTL_S)}
        deployed = list_deployed_images(view, namespace)
        generations = {stored.record.uid: stored.record.task_generation for stored in view.workloads.values()}
        pinned = [image for image in deployed if image.state is ImageState.UNKNOWN]
        lookups = [self._ensure_lookup(image, max_age_s, generations) for image in pinned]
        if lookups:
            await asyncio.wait({lookup.task for lookup in lookups}, timeout=timeout_s)
        images = [image for image in deployed if image.state is not ImageState.UNKNOWN]
        for image, lookup in zip(pinned, lookups, strict=True):
            images.append(compare_image(view, image, lookup.find_result(image) or _UNFINISHED))
        return sorted(images, key=lambda image: (list(ImageState).index(image.state), image.namespace, image.image))

    def _ensure_lookup(self, image: DeployedImage, max_age_s: float, generations: Mapping[str, int]) -> _Lookup:
        login = find_effective_login(self._access.view, image.namespace, image.image)
        key = (image.image, login.record.namespace, login.mod_revision) if login else (image.image, "", 0)
        cached = self._lookups.get(key)
        if not cached or self._has_expired(cached, max_age_s) or (cached.task.done() and not cached.find_result(image)):
            task = asyncio.create_task(self._look_up(image))
            self._lookups[key] = _Lookup(task, self._access.clock.monotonic_s(), generations)
        return self._lookups[key]

    def _has_expired(self, lookup: _Lookup, max_age_s: float) -> bool:
        if not lookup.task.done():
            return False
        has_failed = lookup.task.exception() or not lookup.task.result().digest
        age_s = self._access.clock.monotonic_s() - lookup.started_at_s
        return age_s >= (min(max_age_s, FAILURE_TTL_S) if has_failed else max_age_s)

    async def _look_up(self, image: DeployedImage) -> TagCheck:
        """Prefer a node that runs the image, because it has been able to pull it."""
        async with self._slots:
            view, clock = self._access.view, self._access.clock
            nodes = {node.id: node for record in image.workloads for node in list_eligible_nodes(view, record)}
            for node in list(filter(can_find_images, nodes.values()))[:NODE_ATTEMPTS]:
                if (found := await self._nodes.find_tag(view, node, image.namespace, image.image)) is not None:
                    error = found.error and f"{found.error} (checked on node {node.id})"
                    return TagCheck(
                        digest=found.digest, is_index=found.is_index, error=error, checked_at_ms=clock.wall_ms()
                    )
        return TagCheck(error="no eligible node with a current agent has responded", checked_at_ms=clock.wall_ms())
