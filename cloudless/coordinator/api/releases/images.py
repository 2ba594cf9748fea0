"""Handle ResolveImages, which `compose up` and `compose pull` call before they change any workload."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.registry_images.resolver import Resolution
from cloudless.coordinator.api.releases.uploads import select_pulls
from cloudless.coordinator.api.state_access import deadline_s
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.workers.manifest_cache import Manifests, ReadManifests, read_once
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.registry_images.lookups import ON_START, PULL_OPTIONS
from cloudless.core.registry_images.rollbacks import describe_rejected_pulls
from cloudless.core.state import View
from cloudless.core.state.releases import find_project
from cloudless.core.tasks.registry_digests import read_digests
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

LOOKUP_SHARE = 0.8
"""The part of the request's time that the lookups may use. The rest is reserved for the write."""


class ImageHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._read_manifests = context.read_manifests
        self._resolver = context.image_resolver

    async def ResolveImages(self, request: pb.ResolveImagesRequest, context: Any) -> pb.ResolveImagesResponse:
        pull = request.pull or "policy"
        manifests = await read_image_request(self._read_manifests, request.manifest, pull)
        await self._access.read_view(ReadOptions(), context)
        skipped = set(map(normalize_image, request.skipped_images))
        resolutions = await self._resolver.resolve(
            manifests, pull, LOOKUP_SHARE * deadline_s(context), skipped, only_pulls=request.dry_run
        )
        namespace, pulled = manifests[0].namespace, dict[str, str]()
        if request.pending and not request.dry_run and find_project(self._access.view, namespace) is not None:
            pulled.update(await self._resolver.defer_pulls(namespace, resolutions, context))
        elif not request.dry_run:
            await self._resolver.record(resolutions, context, retries=pull != ON_START)
        response = pb.ResolveImagesResponse(header=self._access.header(), images=pb.ResolvedImages(pulled=pulled))
        for item in resolutions:
            names = ", ".join(workload.name for workload in item.lookup.workloads)
            if item.digest:
                response.images.digests[item.lookup.image] = item.digest
                response.outdated_workloads.extend(_list_outdated(self._access.view, item))
            response.failed_workloads.extend(workload.name for workload in item.lookup.workloads if item.error)
            if message := item.error or item.warning:
                is_error = item.error if pull == "always" else item.blocks_deployment
                (response.errors if is_error else response.warnings).append(f"{names}: {message}")
        view, _ = select_pulls(self._access.view, manifests, pulled, self._access.clock.wall_ms())
        for manifest in () if request.dry_run or response.errors else manifests:
            response.warnings.extend(f"{manifest.name}: {text}" for text in describe_rejected_pulls(view, manifest))
        return response


async def read_image_request(read: ReadManifests, text: str, pull: str) -> Manifests:
    """Validate the manifests and the pull option of a request that looks up images. Raises InvalidSpec."""
    if pull not in (*PULL_OPTIONS, ON_START):
        raise InvalidSpec([FieldViolation("pull", f"must be one of {', '.join(PULL_OPTIONS)}")])
    manifests = await read_once(read, text, current_actor())
    if len({manifest.namespace for manifest in manifests}) != 1:
        raise InvalidSpec([FieldViolation("manifest", "must contain the workloads of exactly one namespace")])
    return manifests


def _list_outdated(view: View, resolution: Resolution) -> Iterator[str]:
    for workload in resolution.lookup.workloads:
        existing = view.workloads.get((workload.namespace, workload.name))
        deployed = read_digests(existing.record.spec).get(resolution.lookup.image) if existing else ""
        if deployed and deployed != resolution.digest:
            yield workload.name
