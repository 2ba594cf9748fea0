"""Resolve the tags of a deployment to digests.

As in Docker, an image that a node already has is used unless the deployment pulls. A tag that cannot be resolved stays
unpinned until the leader adopts the digest of its tasks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from cloudless.coordinator.api.registry_images.node_images import NodeImages
from cloudless.coordinator.api.registry_images.pull_recorder import PullRecorder
from cloudless.coordinator.api.state_access import StateAccess, deadline_s
from cloudless.core.artifacts.cpu_architectures import list_incompatible_nodes, list_platforms
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.plan import platforms
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.model import WorkloadRecord
from cloudless.core.registry_images.lookups import (
    NODES_MAX,
    Lookup,
    list_eligible_nodes,
    list_volume_nodes,
    plan_lookups,
)
from cloudless.core.registry_images.selection import AnyWorkload, is_in_project, select_digests
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.tasks.registry_digests import Digests, build_reference, read_digests, with_digests
from cloudless.rpc.v1.agent_pb2 import FindImageResponse

CONCURRENT_LOOKUPS = 8
IMPLICIT_TIMEOUT_S = 3.0
"""How long a lookup may delay a write. A client's second attempt allows 4 seconds."""


W = TypeVar("W", WorkloadManifest, WorkloadRecord)


@dataclass(frozen=True, slots=True)
class Resolution:
    """The result of a lookup. An `error` means that the image cannot be deployed."""

    lookup: Lookup
    digest: str = ""
    error: str = ""
    warning: str = ""

    @property
    def blocks_deployment(self) -> bool:
        return bool(self.error) and any(workload.spec.replicas for workload in self.lookup.workloads)


class ImageResolver:
    def __init__(self, access: StateAccess, nodes: NodeImages) -> None:
        self._access = access
        self.nodes = nodes

    async def resolve(
        self,
        workloads: Iterable[AnyWorkload],
        pull: str,
        timeout_s: float,
        skipped: Collection[str] = (),
        *,
        only_pulls: bool = False,
    ) -> list[Resolution]:
        """Look up the images that are new or must be pulled, except those in `skipped`. Nothing is stored."""
        lookups = [
            lookup
            for lookup in self._plan(workloads, pull)
            if lookup.image not in skipped and (lookup.pulls or not only_pulls)
        ]
        return await self._run(lookups, timeout_s, may_pull=pull != "never")

    async def resolve_for_write(
        self, workloads: Sequence[AnyWorkload], pull: str, context: Any, *, retries: bool
    ) -> list[Resolution]:
        """Resolve and record images for a write that continues even if they cannot be resolved."""
        lookups, timeout_s = self._plan(workloads, pull), IMPLICIT_TIMEOUT_S
        if not any(lookup.pulls for lookup in lookups):  # A new tag can also be adopted later.
            timeout_s = min(timeout_s, deadline_s(context) / 2)
        resolutions = await self._run([lookup for lookup in lookups if "@" not in lookup.image], timeout_s)
        await self.record(resolutions, context, retries=retries)
        return resolutions

    async def record(self, resolutions: Sequence[Resolution], context: Any, *, retries: bool = True) -> None:
        """Store the digests as the pulls of their Compose projects. See `record_pulls` for `retries`."""
        pulled = _list_pulled(resolutions)
        for namespace in sorted({item.lookup.namespace for item in pulled}):
            await PullRecorder(self._access, self.nodes).record(
                namespace, _map_digests(pulled, namespace), context, retries
            )

    async def defer_pulls(self, namespace: str, resolutions: Sequence[Resolution], context: Any) -> Digests:
        """Return the pulls of a project without storing them, so that only its next release can deploy them."""
        digests = _map_digests(_list_pulled(resolutions), namespace)
        await PullRecorder(self._access, self.nodes).pin_services(namespace, digests, context)
        return digests

    async def find_newer_local(self, record: WorkloadRecord, context: Any) -> Digests:
        """Return the image that a user has pulled or built on a node under the tag of a pinned workload."""
        view, spec, newer = self._access.view, record.spec, list[FindImageResponse]()

        async def compare(node: Node) -> None:
            tagged = await self.nodes.find_local(view, node, record.namespace, spec.image)
            if tagged is not None and tagged.exists and tagged.digest != spec.registry_digest:
                pinned = await self.nodes.find_local(view, node, record.namespace, build_reference(spec))
                if pinned is not None and pinned.exists and _is_newer(tagged, pinned):
                    newer.append(tagged)

        with suppress(TimeoutError):
            async with asyncio.timeout(min(IMPLICIT_TIMEOUT_S, deadline_s(context) / 2)):
                await asyncio.gather(*map(compare, list_eligible_nodes(view, record)[:NODES_MAX]))
        return {normalize_image(spec.image): _select_newest(newer).digest} if newer else {}

    def _plan(self, workloads: Iterable[AnyWorkload], pull: str) -> list[Lookup]:
        return plan_lookups(self._access.view, workloads, pull, self._access.clock.wall_ms())

    async def _run(self, lookups: Sequence[Lookup], timeout_s: float, *, may_pull: bool = True) -> list[Resolution]:
        slots = asyncio.Semaphore(CONCURRENT_LOOKUPS)

        async def run(lookup: Lookup) -> Resolution:
            try:
                async with asyncio.timeout(timeout_s), slots:
                    return await self._look_up(self._access.view, lookup, may_pull)
            except TimeoutError:
                return _build_unresolved(self._access.view, lookup, "the registry or a node did not respond in time")

        return await asyncio.gather(*map(run, lookups))

    async def _look_up(self, view: View, lookup: Lookup, may_pull: bool) -> Resolution:
        # The image that has written the data takes precedence over a newer image on another node.
        holders = [] if lookup.pulls else [node for item in lookup.workloads for node in list_volume_nodes(view, item)]
        for found in await self._search_nodes(view, lookup, holders[:NODES_MAX], may_pull):
            if found is None:
                return _build_unresolved(view, lookup, "the node that stores the volume has not responded")
            if found.exists:
                return _check_platforms(view, lookup, found, is_local=True)
        return await self._look_up_anywhere(view, lookup, may_pull)

    async def _look_up_anywhere(self, view: View, lookup: Lookup, may_pull: bool) -> Resolution:
        nodes = list({node.id: node for item in lookup.workloads for node in list_eligible_nodes(view, item)}.values())
        local = [] if lookup.pulls else await self._search_nodes(view, lookup, nodes[:NODES_MAX], may_pull)
        if existing := [found for found in local if found is not None and found.exists]:
            if not all(
                found.digest for found in existing
            ):  # A node that has loaded the image may be unable to pull it.
                return Resolution(lookup)
            return _check_platforms(view, lookup, _select_newest(existing), is_local=True)
        error = "" if may_pull else f"no node has image {lookup.image}, and `--pull never` forbids a pull"
        for node in nodes[:NODES_MAX] if may_pull else ():  # Nodes can have different logins and network access.
            if (found := await self.nodes.find_in_registry(view, node, lookup.namespace, lookup.image)) is not None:
                if found.exists:
                    return _check_platforms(view, lookup, found, is_local=False)
                error = error or found.error
        if error and (lookup.pulls or sum(found is not None for found in local) == len(nodes)):
            return Resolution(lookup, error=error)
        return _build_unresolved(view, lookup, error or "no eligible node has responded")

    async def _search_nodes(
        self, view: View, lookup: Lookup, nodes: Sequence[Node], may_verify: bool
    ) -> list[FindImageResponse | None]:
        find = self.nodes.find_local
        return await asyncio.gather(
            *(find(view, node, lookup.namespace, lookup.image, may_verify=may_verify) for node in nodes)
        )


def with_resolved(workload: W, resolutions: Iterable[Resolution]) -> W:
    digests = read_digests(workload.spec) | _map_digests(resolutions, workload.namespace)
    return replace(workload, spec=with_digests(workload.spec, digests))


def list_failed_pulls(workload: AnyWorkload, resolutions: Iterable[Resolution]) -> list[str]:
    failed = (item for item in resolutions if item.error and item.lookup.pulls and workload in item.lookup.workloads)
    return [f"the image is not updated: {item.error}" for item in failed]


def _list_pulled(resolutions: Iterable[Resolution]) -> list[Resolution]:
    return [
        item
        for item in resolutions
        if item.digest and item.lookup.pulls and any(map(is_in_project, item.lookup.workloads))
    ]


def _map_digests(resolutions: Iterable[Resolution], namespace: str) -> dict[str, str]:
    return {
        item.lookup.image: item.digest for item in resolutions if item.digest and item.lookup.namespace == namespace
    }


def _select_newest(images: Iterable[FindImageResponse]) -> FindImageResponse:
    return max(images, key=lambda image: image.created_at_ms)


def _is_newer(image: FindImageResponse, other: FindImageResponse) -> bool:
    """Reproducible builds all have the same creation time."""
    return image.image_id != other.image_id and image.created_at_ms >= other.created_at_ms


def _build_unresolved(view: View, lookup: Lookup, reason: str) -> Resolution:
    """A pinned workload would silently keep its old image, so its failed pull is an error."""
    message = f"cannot look up the digest of image {lookup.image}: {reason}"
    if lookup.pulls and any(select_digests(view, workload).get(lookup.image) for workload in lookup.workloads):
        return Resolution(lookup, error=message)
    return Resolution(lookup, warning=f"{message}; each node resolves the name itself")


def _check_platforms(view: View, lookup: Lookup, image: FindImageResponse, *, is_local: bool) -> Resolution:
    """Reject an image that fits no eligible node. A node has only one platform of a multi-platform image."""
    warning = ""
    for workload in lookup.workloads if image.digest and image.platforms else ():
        if select_digests(view, workload).get(lookup.image) == image.digest:
            continue
        nodes = list_volume_nodes(view, workload) or view.nodes.values()
        machines = platforms.list_eligible_nodes(workload.name, workload.spec, nodes, {})
        unfit = set(machines)
        for system, _, architecture in (platform.partition("/") for platform in image.platforms):
            unfit &= set(list_incompatible_nodes(architecture, machines) if system == "linux" else machines)
        subject = f"image {lookup.image} is built for {', '.join(image.platforms)}"
        if unfit and len(unfit) == len(machines):
            needed = " or ".join(list_platforms(machines))
            return Resolution(lookup, error=f"{subject}, but the eligible nodes need the architecture {needed}")
        if unfit and not is_local:
            warning = f"{subject} and cannot run on {', '.join(sorted(unfit))}; set `platform` to avoid these nodes"
    return Resolution(lookup, "" if "@" in lookup.image else image.digest, warning=warning)
