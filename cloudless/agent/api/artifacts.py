"""RPC handlers that receive and send artifacts (images and folders). A coordinator relays the data."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from cloudless.agent.state.artifact_files import ArtifactRef
from cloudless.agent.state.artifacts import ArtifactStore, read_next
from cloudless.core.artifacts.docker_save_archive import read_saved_image
from cloudless.core.artifacts.file_index import EntryKind
from cloudless.core.artifacts.index_encoding import (
    DIGEST_PATTERN,
    Blob,
    check_index_limits,
    decode_index,
    list_blobs,
    measure_index,
    rechunk,
)
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.errors import CloudlessError, FieldViolation, InvalidSpec, NotFound, TemporaryError, Unavailable
from cloudless.rpc.v1 import artifact_pb2 as pb

SERVICE = pb.DESCRIPTOR.services_by_name["AgentArtifactService"]
Receipt = pb.ReceiveArtifactResponse


class AgentArtifacts:
    """Implements AgentArtifactService with a limit on concurrent transfers.

    `find_agent_id` returns "" while the agent is starting.
    """

    def __init__(self, store: ArtifactStore, find_agent_id: Callable[[], str], transfers_max: int) -> None:
        self._store = store
        self._find_agent_id = find_agent_id
        self._transfers_max = transfers_max
        self._active_transfers = 0

    async def ReceiveArtifact(
        self, requests: AsyncIterator[pb.ReceiveArtifactRequest], context: Any
    ) -> AsyncGenerator[Receipt, None]:
        with self._track_transfer():
            begin = (await anext(requests, pb.ReceiveArtifactRequest())).begin
            ref = _parse_ref(begin.artifact)
            check_index_limits(0, begin.index_bytes)
            chunks = (request.data async for request in requests)
            encoded = bytearray()
            while len(encoded) < begin.index_bytes:
                encoded += await read_next(chunks)
            readable = list(map(_parse_ref, begin.readable_images))
            arrival = await self._store.start_receiving(ref, bytes(encoded), readable)
            missing = pb.BlobList(positions=arrival.missing)
            yield Receipt(missing=Receipt.Missing(blobs=missing, size_bytes=arrival.size_bytes))
            await self._store.finish(arrival, chunks, begin.store_id, must_load=begin.must_load or begin.stage.preload)
            if begin.HasField("stage"):
                await self._store.add_stage(arrival, preload=begin.stage.preload)
            files = sum(entry.kind is EntryKind.FILE for entry in arrival.index)
            size_bytes = measure_index(arrival.index)
            yield Receipt(stored=Receipt.Stored(agent_id=self._find_agent_id(), size_bytes=size_bytes, files=files))

    async def SendArtifact(
        self, request: pb.SendArtifactRequest, context: Any
    ) -> AsyncGenerator[pb.ArtifactData, None]:
        with self._track_transfer():
            chunks = rechunk(self._read(_parse_ref(request.artifact), request))
            try:
                while chunk := await asyncio.to_thread(next, chunks, b""):
                    yield pb.ArtifactData(data=chunk)
            except OSError as error:
                raise TemporaryError(f"cannot read from the node's disk: {error.strerror or error}") from error
            except (TemporaryError, NotFound):
                self._store.changed.set()  # the cluster records list data that this node no longer has
                raise

    async def FindStoredLayers(self, request: pb.FindStoredLayersRequest, context: Any) -> pb.FindStoredLayersResponse:
        refs = list(map(_parse_ref, request.images))
        layers = await asyncio.to_thread(self._find_layers, refs, set(request.diff_ids))
        return pb.FindStoredLayersResponse(layers=layers)

    def _find_layers(self, refs: list[ArtifactRef], diff_ids: set[str]) -> list[pb.StoredLayer]:
        namespaces: dict[tuple[str, Blob], str] = {}
        for ref in refs:
            with suppress(CloudlessError, OSError):  # An unreadable image has no layers to reuse.
                if (index := self._store.files.find_complete(ref)) is not None:
                    image = read_saved_image(index, lambda blob: b"".join(self._store.read_blob(blob)))
                    for diff_id, blob in zip(image.diff_ids, image.layers, strict=True):
                        if diff_id in diff_ids:
                            namespaces.setdefault((diff_id, blob), ref.namespace)
        return [
            pb.StoredLayer(diff_id=diff_id, sha256=blob.sha256, size_bytes=blob.size_bytes, namespace=namespace)
            for (diff_id, blob), namespace in namespaces.items()
        ]

    def _read(self, ref: ArtifactRef, request: pb.SendArtifactRequest) -> Iterator[bytes]:
        """Yield the requested blobs of an artifact, or the artifact's index if the request has no `blobs` field. Only
        blobs in the index can be requested.
        """
        encoded = self._store.files.read_index(ref)
        if encoded is None:
            raise NotFound("the requested image or folder is not stored on this node")
        if not request.HasField("blobs"):
            yield encoded
            return
        blobs, positions = list_blobs(decode_index(encoded)), list(request.blobs.positions)
        if positions != sorted(set(positions)) or max(positions, default=-1) >= len(blobs):
            raise InvalidSpec(
                [
                    FieldViolation(
                        "blobs.positions",
                        f"`blobs.positions` must be in ascending order and contain only values less than {len(blobs)}",
                    )
                ]
            )
        for position in positions:
            yield from self._store.read_blob(blobs[position])

    @contextmanager
    def _track_transfer(self) -> Iterator[None]:
        if not self._find_agent_id():
            raise Unavailable("the node's agent is still starting")
        if self._active_transfers >= self._transfers_max:
            raise Unavailable(
                f"this node has reached its limit of {self._transfers_max} concurrent image and folder transfers"
            )
        self._active_transfers += 1
        try:
            yield
        finally:
            self._active_transfers -= 1


def _parse_ref(ref: pb.ArtifactRef) -> ArtifactRef:
    if not NAME_PATTERN.fullmatch(ref.namespace) or not DIGEST_PATTERN.fullmatch(ref.digest):
        raise InvalidSpec(
            [FieldViolation("artifact", "the artifact reference must contain a namespace and a SHA-256 digest")]
        )
    return ArtifactRef(ref.namespace, ref.digest)
