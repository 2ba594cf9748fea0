"""ArtifactService handlers that manage pushed images and folders and track which nodes store them.

Users list and delete artifacts, and agents fetch and report them. Pushes are handled in `artifact_pushes`.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from itertools import islice
from typing import Any

from cloudless.coordinator.api.artifacts.artifact_transfers import ArtifactTransfers
from cloudless.coordinator.api.state_access import (
    StateAccess,
    WriteDecision,
    check_revision,
    not_found,
    serialize_request,
    with_puts,
)
from cloudless.coordinator.identity.caller import may_see
from cloudless.core import keys
from cloudless.core.artifacts.artifact_catalog import StoredArtifact, find_artifact, list_artifacts, require_readable
from cloudless.core.artifacts.backup_access import is_needed_for_commands
from cloudless.core.artifacts.image_references import list_registry_images, list_unreferenced_images
from cloudless.core.artifacts.names import parse_artifact_name
from cloudless.core.artifacts.references import Uses, list_backups, list_users, map_uses, may_fetch
from cloudless.core.artifacts.replica_placement import (
    is_lost,
    is_replicated,
    list_reachable,
    list_required_holders,
    list_sources,
    plan_holder_updates,
)
from cloudless.core.model import ArtifactHolder, ArtifactKind, ArtifactVersion
from cloudless.core.plan import Change, Precondition
from cloudless.core.state import View
from cloudless.core.volumes.downloads import list_standby_downloads
from cloudless.errors import (
    CloudlessError,
    Conflict,
    Denied,
    FieldViolation,
    InvalidSpec,
    NoSpace,
    NotFound,
    Unavailable,
)
from cloudless.rpc.v1 import artifact_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions

RECORDS_PER_REPORT_MAX = 16
"""Maximum number of records that one report changes in a transaction. The next report changes the rest."""
HEADS_MAX = 50
HEAD_BYTES = 16
_KINDS = {ArtifactKind.IMAGE: objects_pb2.ARTIFACT_KIND_IMAGE, ArtifactKind.FOLDER: objects_pb2.ARTIFACT_KIND_FOLDER}


class ArtifactHandlers:
    """Handle all RPCs of ArtifactService except the uploads."""

    def __init__(self, access: StateAccess, transfers: ArtifactTransfers) -> None:
        self._access = access
        self._transfers = transfers

    async def ListArtifacts(self, request: pb.ListArtifactsRequest, context: Any) -> pb.ListArtifactsResponse:
        kind = parse_artifact_kind(request.kind) if request.kind else None
        view = await self._access.read_view(request.read, context)
        published = (stored for stored in list_artifacts(view, request.namespace) if not stored.newest.pending)
        visible = (stored for stored in published if may_see(stored.record.namespace))
        matches = [stored for stored in visible if kind in (None, stored.record.kind)]
        uses = map_uses(view) if matches else {}
        artifacts = [to_artifact(view, stored, uses) for stored in matches]
        return pb.ListArtifactsResponse(header=self._access.header(), artifacts=artifacts)

    async def ListUnreferencedImages(
        self, request: pb.ListUnreferencedImagesRequest, context: Any
    ) -> pb.ListArtifactsResponse:
        view = await self._access.read_view(request.read, context)
        pushed_before_ms = self._access.clock.wall_ms() - request.older_than_s * 1000
        images = list_unreferenced_images(view, request.namespace, pushed_before_ms)
        artifacts = [to_artifact(view, stored, {}) for stored in images]
        return pb.ListArtifactsResponse(header=self._access.header(), artifacts=artifacts)

    async def ListRegistryImages(
        self, request: pb.ListRegistryImagesRequest, context: Any
    ) -> pb.ListRegistryImagesResponse:
        # Always read the latest state, because the agent removes images based on this response.
        view = await self._access.read_view(ReadOptions(min_revision=request.read.min_revision), context)
        return pb.ListRegistryImagesResponse(images=list_registry_images(view))

    async def DeleteArtifact(self, request: pb.DeleteArtifactRequest, context: Any) -> pb.DeleteArtifactResponse:
        namespace, kind = request.namespace or "default", parse_artifact_kind(request.kind)
        name = parse_artifact_name(kind, namespace, request.name)

        def decide(view: View) -> WriteDecision:
            require_readable(view, namespace, kind, name)
            stored = find_artifact(view, namespace, kind, name)
            if stored is None:
                raise not_found(kind.value, f"{name} in namespace {namespace}")
            check_revision(stored.mod_revision, request.options, stored.title)
            if users := list_users(map_uses(view), stored):
                raise Conflict(
                    f"{stored.title} is used by workload {', '.join(users[:5])}",
                    hint=f"delete the workload, or update it to use a different {kind.value} and wait for the "
                    "rollout to finish",
                )
            precondition = Precondition(stored.key, stored.mod_revision)
            change = Change(deletes=(stored.key,), preconditions=(precondition,), reason=f"delete {stored.title}")
            event = self._access.event(f"{kind.value.title()}Deleted", f"{kind.value}/{namespace}/{name}", "deleted")
            return WriteDecision(with_puts(change, event), {})

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        return pb.DeleteArtifactResponse(header=self._access.header(written.revision))

    async def InspectArtifact(
        self, request: pb.InspectArtifactRequest, context: Any
    ) -> AsyncGenerator[pb.ArtifactData, None]:
        if len(request.heads) > HEADS_MAX:
            raise InvalidSpec([FieldViolation("heads", f"must have at most {HEADS_MAX} entries")])
        ref = pb.ArtifactRef(namespace=request.namespace or "default", digest=request.digest)
        view = await self._access.read_view(request.read, context)
        sources = list_sources(view, ref.namespace, ref.digest, "")
        if not sources:
            raise NotFound(
                f"no reachable node has the image or folder with digest {ref.digest[:12]}",
                hint="run `cloudless folder list` to see which nodes store the folder",
            )
        if not request.heads:
            async with aclosing(self._transfers.read(sources[0], pb.SendArtifactRequest(artifact=ref))) as chunks:
                async for chunk in chunks:
                    yield pb.ArtifactData(data=chunk)
        for position in request.heads:
            blob = pb.SendArtifactRequest(artifact=ref, blobs=pb.BlobList(positions=[position]))
            async with aclosing(self._transfers.read(sources[0], blob)) as chunks:
                first_chunk = await anext(chunks, b"")
            yield pb.ArtifactData(data=first_chunk[: request.head_bytes or HEAD_BYTES])

    async def FetchArtifact(
        self, request: pb.FetchArtifactRequest, context: Any
    ) -> AsyncGenerator[pb.ArtifactData, None]:
        """Stream a pushed image or folder to the calling agent. The data is read from a node that has a copy.

        Like assignments, this call uses the local state, so it works without a quorum.
        """
        view, ref = self._access.view, request.wanted.artifact
        if not _may_download(view, request.node_id, ref.namespace, ref.digest):
            raise Denied(f"download denied: no task on node {request.node_id[:63]} uses the requested image or folder")
        sources = list_sources(view, ref.namespace, ref.digest, request.node_id)
        if not sources:
            raise Unavailable(
                "the requested image or folder is not stored on any reachable node",
                hint="run `cloudless workload explain` for details",
            )
        source = sources[request.failures % len(sources)]
        try:
            async with aclosing(self._transfers.read(source, request.wanted)) as chunks:
                async for chunk in chunks:
                    yield pb.ArtifactData(data=chunk)
        except CloudlessError as error:
            raise Unavailable(f"node {source}: {error.message}") from error

    async def ReportArtifacts(self, request: pb.ReportArtifactsRequest, context: Any) -> pb.ReportArtifactsResponse:
        holder = ArtifactHolder(node_id=request.node_id, agent_id=request.agent_id)
        reported = {(ref.namespace, ref.digest) for ref in request.held}

        def decide(view: View) -> WriteDecision:
            changes = list(islice(plan_holder_updates(view, holder, reported), RECORDS_PER_REPORT_MAX))
            joined = Change(
                puts=tuple(put for change in changes for put in change.puts),
                preconditions=tuple(precondition for change in changes for precondition in change.preconditions),
                reason=f"update the list of images and folders on node {holder.node_id}",
                routine=True,
            )
            return WriteDecision(joined if changes else None, {})

        store_id = await self._transfers.get_store_id()
        # Always read the latest state, because the agent deletes artifacts based on this response.
        view = await self._access.read_view(ReadOptions(min_revision=request.read.min_revision), context)
        if decide(view).change is not None:
            with suppress(NoSpace):
                await self._access.write(WriteOptions(), b"", decide, context)
        recorded = {
            (stored.record.namespace, version.digest)
            for stored in list_artifacts(view)
            for version in stored.record.versions
        }
        unreadable = {key.split("/")[-3] for key in view.quarantined if key.startswith(keys.ARTIFACTS)}
        unknown = [
            pb.ArtifactRef(namespace=namespace, digest=digest) for namespace, digest in sorted(reported - recorded)
        ]
        return pb.ReportArtifactsResponse(
            unknown=[ref for ref in unknown if ref.namespace not in unreadable], store_id=store_id
        )


def parse_artifact_kind(number: int) -> ArtifactKind:
    """Convert a protobuf artifact kind to an ArtifactKind, or raise InvalidSpec."""
    kind = next((kind for kind, kind_number in _KINDS.items() if kind_number == number), None)
    if kind is None:
        raise InvalidSpec([FieldViolation("kind", "must be IMAGE or FOLDER")])
    return kind


def to_artifact(view: View, stored: StoredArtifact, uses: Uses, version: ArtifactVersion | None = None) -> pb.Artifact:
    """Describe an artifact by its newest version, or by the given one."""
    record, newest = stored.record, version or stored.newest
    return pb.Artifact(
        namespace=record.namespace,
        kind=_KINDS[record.kind],
        name=record.name,
        digest=newest.digest,
        size_bytes=newest.size_bytes,
        files=newest.files,
        pushed_at_ms=newest.pushed_at_ms,
        pushed_by=newest.pushed_by,
        node_ids=sorted(list_reachable(view, newest)),
        lost=is_lost(view, newest),
        replicated=is_replicated(view, newest),
        required_node_ids=list_required_holders(view, stored),
        versions=len(record.versions),
        used_by=list_users(uses, stored),
        needed_by_backups=list_backups(uses, stored),
        image_id=newest.image_id,
        built=newest.built,
        revision=stored.mod_revision,
    )


def _may_download(view: View, node_id: str, namespace: str, digest: str) -> bool:
    if may_fetch(view, node_id, namespace, digest):
        return True
    downloads = list_standby_downloads(view, node_id)
    if digest and any((download.namespace, download.digest) == (namespace, digest) for download in downloads):
        return True
    return is_needed_for_commands(view, node_id, namespace, digest)
