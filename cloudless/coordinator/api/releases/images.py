"""Handle ResolveImages, which `compose up` and `compose pull` call before they change any workload."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from cloudless.coordinator.api.lazy_handlers import HandlerContext
from cloudless.coordinator.api.state_access import deadline_s
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.workers.manifest_cache import Manifests, read_once
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.registry_images.lookups import PULL_OPTIONS
from cloudless.core.registry_images.selection import map_pulled_tags, select_digests
from cloudless.core.state import View
from cloudless.errors import InvalidSpec, Problem
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

LOOKUP_SHARE = 0.8
"""The part of the request's time that the lookups may use. The rest is reserved for the write."""


class ImageHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._read_manifests = context.read_manifests
        self._resolver = context.get_image_resolver()

    async def ResolveImages(self, request: pb.ResolveImagesRequest, context: Any) -> pb.ResolveImagesResponse:
        if (pull := request.pull or "policy") not in PULL_OPTIONS:
            raise InvalidSpec([Problem("pull", f"must be one of {', '.join(PULL_OPTIONS)}")])
        manifests = await read_once(self._read_manifests, request.manifest, current_actor())
        if len({manifest.namespace for manifest in manifests}) != 1:
            raise InvalidSpec([Problem("manifest", "must contain the workloads of exactly one namespace")])
        await self._access.read_view(ReadOptions(), context)
        skipped = set(map(normalize_image, request.skipped_images))
        resolutions = await self._resolver.resolve(manifests, pull, LOOKUP_SHARE * deadline_s(context), skipped)
        await self._resolver.record(resolutions, context)
        response = pb.ResolveImagesResponse(header=self._access.header())
        response.images.SetInParent()
        for item in resolutions:
            names = ", ".join(workload.name for workload in item.lookup.workloads)
            if item.digest:
                response.images.digests[item.lookup.image] = item.digest
            response.failed_workloads.extend(workload.name for workload in item.lookup.workloads if item.error)
            if message := item.error or item.warning:
                (response.errors if item.blocks_deployment else response.warnings).append(f"{names}: {message}")
        response.warnings.extend(_describe_rolled_back(self._access.view, manifests))
        return response


def _describe_rolled_back(view: View, manifests: Manifests) -> Iterator[str]:
    for manifest in manifests:
        pulled = map_pulled_tags(view, manifest)
        for image, digest in select_digests(view, manifest).items():
            if image in pulled and pulled[image].digest != digest:
                yield (
                    f"{manifest.name} keeps the version of image {image} that a rollback restored; use `--pull always` "
                    "to deploy the newest version"
                )
