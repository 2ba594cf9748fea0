"""Handlers for the RPCs that upload an image or folder to the cluster.

The artifact is stored on one node, recorded in the cluster state, and then copied to a second node. A version is
recorded only after a node has stored it completely, so a push that is interrupted earlier has no visible effect. If the
push is interrupted later, the leader creates the second copy.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from cloudless.coordinator.api.artifacts.artifact_transfers import IDLE_TIMEOUT_S, ArtifactTransfers
from cloudless.coordinator.api.artifacts.artifacts import parse_artifact_kind, to_artifact
from cloudless.coordinator.api.artifacts.image_stages import StageRelay, StageTarget
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, with_puts
from cloudless.coordinator.identity.caller import allowed_namespaces, current_actor
from cloudless.core.artifacts.artifact_catalog import (
    StoredArtifact,
    add_version,
    find_artifact,
    require_pushable,
    with_versions,
)
from cloudless.core.artifacts.index_encoding import DIGEST_PATTERN, check_index_limits
from cloudless.core.artifacts.layer_sources import list_layer_sources
from cloudless.core.artifacts.names import parse_artifact_name, shorten_digest
from cloudless.core.artifacts.references import find_uses, map_uses
from cloudless.core.artifacts.replica_placement import (
    COPIES,
    HOLDERS_MAX,
    is_degraded,
    list_reachable,
    list_stable_holders,
    plan_new_holder,
    rank_targets,
    with_holder,
)
from cloudless.core.compose.releases.uploads import add_pending_version
from cloudless.core.model import ArtifactHolder, ArtifactKind, ArtifactRecord, ArtifactVersion
from cloudless.core.state import View
from cloudless.core.state.preview_catalog import get_project
from cloudless.errors import CloudlessError, Conflict, Denied, FieldViolation, InvalidSpec, TooLarge, Unauthenticated
from cloudless.rpc.v1 import artifact_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions

REPLICATION_ATTEMPTS_MAX = 3
IMAGE_ID_LENGTH_MAX = 160
DIFF_IDS_MAX = 256
SEARCHED_NODES_MAX = 20
PushResponse = pb.PushArtifactResponse


@dataclass(frozen=True, slots=True)
class _Push:
    """The validated parameters of an artifact push."""

    namespace: str
    kind: ArtifactKind
    name: str
    digest: str
    image_id: str
    built: bool = False
    pending: bool = False

    def find(self, view: View) -> StoredArtifact:
        """Look up the existing record of this image or folder in the cluster state. For the first push, return a record
        without versions.
        """
        empty = StoredArtifact(ArtifactRecord(namespace=self.namespace, kind=self.kind, name=self.name), 0)
        return find_artifact(view, self.namespace, self.kind, self.name) or empty

    def list_readable_images(self, view: View, node_id: str) -> list[pb.ArtifactRef]:
        """Return the images on a node whose layers the current caller may reuse for this push."""
        if self.kind is not ArtifactKind.IMAGE:
            return []
        sources = list_layer_sources(view, node_id, self.namespace, self.name, allowed_namespaces())
        return [pb.ArtifactRef(namespace=namespace, digest=digest) for namespace, digest in sources]


class ArtifactPushHandler:
    """Handle the ArtifactService RPCs that upload artifacts."""

    def __init__(self, access: StateAccess, transfers: ArtifactTransfers) -> None:
        self._access = access
        self._transfers = transfers

    async def FindImageLayers(self, request: pb.FindImageLayersRequest, context: Any) -> pb.FindImageLayersResponse:
        if len(request.diff_ids) > DIFF_IDS_MAX:
            raise InvalidSpec([FieldViolation("diff_ids", f"must have at most {DIFF_IDS_MAX} entries")])
        namespace = request.namespace or "default"
        name = parse_artifact_name(ArtifactKind.IMAGE, namespace, request.name)
        push = _Push(namespace, ArtifactKind.IMAGE, name, digest="", image_id="")
        view = await self._access.read_view(request.read, context)

        async def search(node_id: str) -> pb.FindImageLayersResponse:
            layers: Sequence[pb.StoredLayer] = ()
            if images := push.list_readable_images(view, node_id):
                query = pb.FindStoredLayersRequest(images=images, diff_ids=request.diff_ids)
                with suppress(CloudlessError):  # The push then sends the layers.
                    layers = await self._transfers.find_layers(node_id, query)
            return pb.FindImageLayersResponse(node_id=node_id if layers else "", layers=layers)

        responses = await asyncio.gather(*map(search, _list_nodes_to_search(view, push)))
        best = max(responses, key=_measure_layers, default=pb.FindImageLayersResponse())
        best.can_stage = True
        for layer in best.layers:
            if layer.namespace == get_project(view, namespace):  # A preview can trust the diff IDs of its project.
                layer.namespace = namespace
        return best

    async def StageImage(
        self, requests: AsyncIterator[pb.PushArtifactRequest], context: Any
    ) -> AsyncGenerator[PushResponse, None]:
        begin = await _read_begin(requests)
        push = _validate_push(begin)
        view = await self._access.read_view(ReadOptions(), context)
        ranked = _rank_nodes(view, push, begin)
        yield PushResponse(accepted=_accept(view, push, ranked))
        ref = pb.ArtifactRef(namespace=push.namespace, digest=push.digest)
        relay = StageRelay(self._transfers, ref, _select_stage_targets(view, push, begin, ranked))
        try:
            async with aclosing(relay.run(begin.index_bytes, (part.data async for part in requests))) as responses:
                async for response in responses:
                    yield response
        except CloudlessError as error:
            yield _to_fault(error)

    async def PushArtifact(
        self, requests: AsyncIterator[pb.PushArtifactRequest], context: Any
    ) -> AsyncGenerator[PushResponse, None]:
        begin = await _read_begin(requests)
        push = _validate_push(begin)
        view = await self._access.read_view(ReadOptions(), context)
        accepted = _accept(view, push, _rank_nodes(view, push, begin))
        yield PushResponse(accepted=accepted)
        ref = pb.ArtifactRef(namespace=push.namespace, digest=push.digest)
        chunks = (request.data async for request in requests)
        readable_images = push.list_readable_images(view, accepted.node_id)
        must_load = push.kind is ArtifactKind.IMAGE and len(view.nodes) == 1
        try:
            async with self._transfers.deliver(
                accepted.node_id, ref, begin.index_bytes, readable_images, must_load=must_load
            ) as delivery:
                missing = await delivery.send_index(chunks)
                yield PushResponse(missing=missing.blobs)
                stored = await delivery.send_blobs(chunks, missing.size_bytes)
        except CloudlessError as error:
            yield _to_fault(error)
            return
        await self._access.write(
            WriteOptions(), b"", partial(self._record_version, push, accepted.node_id, stored), None
        )
        async with aclosing(self._replicate(push, accepted.node_id, begin.staged_node_ids)) as responses:
            async for response in responses:
                yield response

    def _record_version(
        self, push: _Push, node_id: str, received: pb.ReceiveArtifactResponse.Stored, view: View
    ) -> WriteDecision:
        require_pushable(view, push.namespace, push.kind, push.name)
        stored, holder = push.find(view), ArtifactHolder(node_id=node_id, agent_id=received.agent_id)
        version = stored.find(push.digest)
        expires = push.built and (version is None or version.built)
        if version is not None and version is stored.newest and not version.pending:
            # A container engine may assign a new ID to the same content. The next push compares this ID.
            updated = replace(with_holder(view, version, holder), image_id=push.image_id, built=expires)
            versions, reason = (*stored.record.versions[:-1], updated), f"{stored.title} was pushed again"
            return WriteDecision(with_versions(stored, versions, reason) if updated != version else None, {})
        version = replace(
            version or ArtifactVersion(digest=push.digest, size_bytes=received.size_bytes, files=received.files),
            built=expires,
            pending=push.pending and (version is None or version.pending),  # A rollback may need an earlier version.
            pushed_at_ms=self._access.clock.wall_ms(),
            pushed_by=current_actor(),
            image_id=push.image_id,
        )
        uses = find_uses(map_uses(view), stored)
        # Old backups must not block a deployment.
        needed = {use.digest for use in uses if not use.by_backup}
        add = add_pending_version if push.pending else add_version
        change = add(stored, with_holder(view, version, holder), needed, {use.digest for use in uses})
        subject = f"{push.kind.value}/{push.namespace}/{push.name}"
        event = self._access.event(
            f"{push.kind.value.title()}Pushed", subject, f"pushed as {shorten_digest(push.digest)}"
        )
        return WriteDecision(with_puts(change, event), {})

    async def _replicate(self, push: _Push, source: str, staged: Sequence[str]) -> AsyncGenerator[PushResponse, None]:
        """Copy the pushed image or folder to a second node, and yield the result of the push.

        The copy is attempted even if the target node is already recorded as a holder.
        """
        view, errors = self._access.view, []
        ranked = rank_targets(view, push.find(view), push.digest, favored=staged)
        targets = [node_id for node_id in ranked if node_id != source]
        for target in targets[:REPLICATION_ATTEMPTS_MAX]:
            yield PushResponse(copying_to=target)
            readable_images = push.list_readable_images(view, target)
            try:
                holder = await self._transfers.copy(push.namespace, push.digest, source, target, readable_images)
            except CloudlessError as error:
                errors.append(f"node {target}: {error.message}")
            else:
                await self._access.write(WriteOptions(), b"", partial(_record_holder, push, holder), None)
                break
        stored = push.find(view)
        version = stored.find(push.digest)
        if version is None:
            raise Conflict(f"{stored.title} was deleted while it was being pushed", hint="push it again")
        warning = ""
        if len(view.nodes) > 1 and (len(errors) == len(targets) or len(list_stable_holders(view, version)) < COPIES):
            reason = "; ".join(errors) or "all other nodes are unreachable, drained or running an outdated agent"
            warning = (
                f"{stored.title} is stored only on node {source} ({reason}); a second copy will be created as soon "
                "as another node is available"
            )
        artifact = to_artifact(view, stored, map_uses(view), version)
        yield PushResponse(pushed=PushResponse.Pushed(artifact=artifact, warning=warning))


def _to_fault(error: CloudlessError) -> PushResponse:
    """Return the response that lets the client retry with another node. Raise the error if no node would accept it."""
    if isinstance(error, InvalidSpec | TooLarge | Denied | Unauthenticated):
        raise error
    return PushResponse(fault=str(error))


def _record_holder(push: _Push, holder: ArtifactHolder, view: View) -> WriteDecision:
    return WriteDecision(plan_new_holder(view, push.find(view), push.digest, holder), {})


async def _read_begin(requests: AsyncIterator[pb.PushArtifactRequest]) -> pb.PushArtifactRequest.Begin:
    with suppress(TimeoutError, StopAsyncIteration):
        async with asyncio.timeout(IDLE_TIMEOUT_S):
            if (first := await anext(requests)).HasField("begin"):
                return first.begin
    raise InvalidSpec([FieldViolation("begin", "must be the first message")])


def _validate_push(begin: pb.PushArtifactRequest.Begin) -> _Push:
    namespace, kind = begin.namespace or "default", parse_artifact_kind(begin.kind)
    name = parse_artifact_name(kind, namespace, begin.name)
    checks = (
        (
            DIGEST_PATTERN.fullmatch(begin.digest),
            "digest",
            "must be the SHA-256 digest of the artifact's file index, in hexadecimal",
        ),
        (
            begin.index_bytes > 0,
            "index_bytes",
            "must be the size of the artifact's file index in bytes",
        ),
        (
            len(begin.image_id) <= IMAGE_ID_LENGTH_MAX,
            "image_id",
            f"must be at most {IMAGE_ID_LENGTH_MAX} characters long",
        ),
    )
    if problems := [FieldViolation(field, message) for is_valid, field, message in checks if not is_valid]:
        raise InvalidSpec(problems)
    check_index_limits(0, begin.index_bytes)
    built = begin.built and kind is ArtifactKind.IMAGE
    return _Push(namespace, kind, name, begin.digest, begin.image_id, built=built, pending=begin.pending)


def _list_nodes_to_search(view: View, push: _Push) -> list[str]:
    """Return the nodes that may receive an image. A new version of an image stays on the node of an earlier version."""
    stored = push.find(view)
    ranked = rank_targets(view, stored, "")
    targets = [node_id for node_id in ranked if not is_degraded(view.nodes[node_id])] or ranked[:1]
    holders = {node_id for version in stored.record.versions for node_id in list_reachable(view, version)}
    return targets[:1] if holders.intersection(targets[:1]) else targets[:SEARCHED_NODES_MAX]


def _measure_layers(response: pb.FindImageLayersResponse) -> int:
    return sum({layer.diff_id: layer.size_bytes for layer in response.layers}.values())


def _rank_nodes(view: View, push: _Push, begin: pb.PushArtifactRequest.Begin) -> list[str]:
    """Return the nodes that can receive a pushed image or folder, best first.

    Raises Conflict if the cluster cannot accept the push.
    """
    require_pushable(view, push.namespace, push.kind, push.name)
    stored = push.find(view)
    favored, avoided = set(begin.staged_node_ids or begin.task_node_ids), set(begin.avoided_node_ids)
    ranked = rank_targets(view, stored, push.digest, begin.preferred_node_id, favored)
    targets = [node_id for node_id in ranked if node_id not in avoided]
    if not targets:
        raise Conflict(
            f"no node is available to store {stored.title}",
            hint="at least one reachable, undrained node is required; check with `cloudless node list`",
        )
    return targets


def _select_stage_targets(
    view: View, push: _Push, begin: pb.PushArtifactRequest.Begin, ranked: Sequence[str]
) -> list[StageTarget]:
    """Select the nodes that will store or run an image. A node that has missed a stage gets no further stages."""
    wanted = {ranked[0], *(begin.staged_node_ids or (*ranked[:COPIES], *begin.task_node_ids))}
    return [
        StageTarget(
            node_id, push.list_readable_images(view, node_id), pb.ImageStage(preload=node_id in begin.task_node_ids)
        )
        for node_id in [node_id for node_id in ranked if node_id in wanted][:HOLDERS_MAX]
    ]


def _accept(view: View, push: _Push, targets: Sequence[str]) -> PushResponse.Accepted:
    stored = push.find(view)
    previous = stored.newest.digest if stored.record.versions and not stored.newest.pending else ""
    return PushResponse.Accepted(node_id=targets[0], previous_digest=previous, has_others=len(targets) > 1)
