"""ArtifactService handlers that free the disk space of old images."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from cloudless.coordinator.api.artifacts.artifacts import to_artifact
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, serialize_request, with_puts
from cloudless.core.artifacts.image_cleanup import (
    list_idle_digests,
    list_prune_commands,
    plan_limit,
    preview_pruning,
    select_projects,
    with_only,
)
from cloudless.core.artifacts.kept_releases import KEPT_MIN, RELEASES_MAX
from cloudless.core.state import View
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc.v1 import artifact_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions


class ImageCleanupHandlers:
    def __init__(self, access: StateAccess) -> None:
        self._access = access

    async def LimitKeptReleases(
        self, request: pb.LimitKeptReleasesRequest, context: Any
    ) -> pb.LimitKeptReleasesResponse:
        if not KEPT_MIN <= request.count <= RELEASES_MAX:
            raise InvalidSpec([FieldViolation("count", f"must be between {KEPT_MIN} and {RELEASES_MAX}")])
        if request.dry_run:
            return self._preview(await self._access.read_view(ReadOptions(), context), request)

        def decide(view: View) -> WriteDecision:
            namespaces = _select_namespaces(view, request.namespace)
            if (change := plan_limit(view, request.namespace, request.count)) is not None:
                message = f"keeps the images of {request.count} releases"
                events = (self._access.event("KeptReleasesSet", f"namespace/{name}", message) for name in namespaces)
                change = with_puts(change, *events)
            return WriteDecision(change, {"namespaces": namespaces})

        content = serialize_request(request)
        written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
        return pb.LimitKeptReleasesResponse(header=self._access.header(written.revision), **written.answer)

    async def ListRemovableImages(
        self, request: pb.ListRemovableImagesRequest, context: Any
    ) -> pb.ListRemovableImagesResponse:
        view = await self._access.read_view(ReadOptions(min_revision=request.read.min_revision), context)
        now_ms = self._access.clock.wall_ms()
        response = pb.ListRemovableImagesResponse(idle_digests=list_idle_digests(view, now_ms))
        with suppress(Conflict):  # The commands would fail with the same error.
            for command, deleted in list_prune_commands(view, request.namespace, now_ms) if request.namespace else ():
                refs = (pb.ArtifactRef(namespace=namespace, digest=digest) for namespace, digest in sorted(deleted))
                response.commands.add(command=command, deleted=refs)
        return response

    def _preview(self, view: View, request: pb.LimitKeptReleasesRequest) -> pb.LimitKeptReleasesResponse:
        namespaces = _select_namespaces(view, request.namespace)
        now_ms = self._access.clock.wall_ms()
        pruning = preview_pruning(view, request.namespace, request.count, request.older_than_s * 1000, now_ms)
        versions = (with_only(stored, (version,)) for stored in pruning.expired for version in stored.record.versions)
        return pb.LimitKeptReleasesResponse(
            header=self._access.header(),
            namespaces=namespaces,
            expired=[to_artifact(view, stored, {}) for stored in versions],
            unreferenced=[to_artifact(view, stored, {}) for stored in pruning.unreferenced],
        )


def _select_namespaces(view: View, namespace: str) -> list[str]:
    if not (projects := select_projects(view, namespace)):
        scope = f"namespace {namespace}" if namespace else "the cluster"
        raise NotFound(
            f"cannot limit the kept releases, because {scope} has no Compose project",
            hint="run `cloudless compose ls` to list the projects, or omit --keep-releases",
        )
    return [project.namespace for project in projects]
