"""Handler for VolumeService.ImportVolume, which creates a volume from an uploaded archive. The archive is relayed to an
agent.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, deadline_s, serialize_request, with_puts
from cloudless.coordinator.api.volumes.volume_transfers import DiskUsage, VolumeTransfers
from cloudless.core.model import HeldVolume
from cloudless.core.name_patterns import NAME_PATTERN, REQUEST_ID_PATTERN
from cloudless.core.plan import Change
from cloudless.core.state import View
from cloudless.core.state.preview_catalog import find_preview
from cloudless.core.volumes.deletions import schedule_deletion
from cloudless.core.volumes.imports import (
    build_import_directory,
    is_imported,
    list_candidates,
    record_import,
    require_new,
)
from cloudless.core.volumes.names import is_claim, is_valid_name, parse_name
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import AlreadyExists, Conflict, FieldViolation, InvalidSpec, Unavailable
from cloudless.rpc.v1 import volume_pb2 as pb
from cloudless.rpc.v1.agent_pb2 import VolumePart

CONCURRENT_IMPORTS_MAX = 8
QUERIED_NODES_MAX = 16
"""Maximum number of nodes that are queried for their free space."""
FIRST_MESSAGE_TIMEOUT_S = 10.0
IDLE_TIMEOUT_S = 600.0
"""Maximum time to wait for the client's next message."""

Requests = AsyncIterator[pb.ImportVolumeRequest]


class VolumeImportHandler:
    """Handle the VolumeService RPC that imports archives."""

    def __init__(self, access: StateAccess, transfers: VolumeTransfers) -> None:
        self._access = access
        self._transfers = transfers
        self._active_count = 0

    async def ImportVolume(self, requests: Requests, context: Any) -> AsyncGenerator[pb.ImportVolumeResponse, None]:
        first = await _read_request(requests, FIRST_MESSAGE_TIMEOUT_S) or pb.ImportVolumeRequest()
        _validate_first_message(first)
        await self._access.replica.linearize(timeout_s=deadline_s(context))
        view, request_id = self._access.view, first.options.request_id or self._access.ids.new()
        volume = build_import_directory(
            view, first.namespace or "default", first.name, request_id, self._access.clock.wall_ms()
        )
        if find_preview(view, volume.namespace):  # An import has no size limit, and could outlast the preview.
            raise Conflict(
                f"cannot import a volume into preview {volume.namespace}", hint="copy the files into a container"
            )
        revision = 0
        if not is_imported(view, volume):
            require_new(view, volume)
            node_id = await self._select_node(list_candidates(view, volume, first.node_id), deadline_s(context))
            node = view.nodes.get(node_id)
            agent_id = node.info.agent_id if node is not None and node.info is not None else ""
            if self._active_count >= CONCURRENT_IMPORTS_MAX:
                raise Unavailable(
                    f"this coordinator has reached its limit of {CONCURRENT_IMPORTS_MAX} concurrent imports"
                )
            self._active_count += 1
            try:
                yield pb.ImportVolumeResponse(header=self._access.header(), node_id=node_id)
                async with aclosing(_read_parts(requests)) as parts:
                    await self._transfers.upload_archive(node_id, volume, parts)
            finally:
                self._active_count -= 1
            revision = await self._record_volume(first, volume, node_id, agent_id, context)
        stored = find_volume(self._access.view, volume.namespace, volume.name)
        node_id = stored.record.node_id if stored is not None else ""
        yield pb.ImportVolumeResponse(header=self._access.header(revision), node_id=node_id, done=True)

    async def _select_node(self, node_ids: Sequence[str], timeout_s: float) -> str:
        """Return the node with the most free space for volumes.

        If no node responds, the error from the first node is raised.
        """
        candidates = node_ids[:QUERIED_NODES_MAX]
        queries = (self._transfers.measure(node_id, (), timeout_s) for node_id in candidates)
        results = await asyncio.gather(*queries, return_exceptions=True)
        free = {
            id: result.free_bytes
            for id, result in zip(candidates, results, strict=True)
            if isinstance(result, DiskUsage)
        }
        if not free:
            raise next(result for result in results if isinstance(result, BaseException))
        return max(free, key=free.__getitem__)

    async def _record_volume(
        self, first: pb.ImportVolumeRequest, volume: HeldVolume, node_id: str, agent_id: str, context: Any
    ) -> int:
        """Create the volume record for an imported directory, and return the store revision of the write.

        If a volume with the same name was created in the meantime, schedule the directory for deletion and raise
        AlreadyExists.
        """

        def decide(view: View) -> WriteDecision:
            if is_imported(view, volume):
                return WriteDecision(None, {})
            try:
                change = record_import(view, volume, node_id, agent_id)
            except (AlreadyExists, Conflict) as error:
                deletion = schedule_deletion(view, {volume.id: node_id}, Change())
                return WriteDecision(
                    replace(deletion, reason=f"undo the import of {volume.name}"), {"refusal": error.message}
                )
            event = self._access.event("VolumeImported", f"volume/{volume.namespace}/{volume.name}", change.reason)
            return WriteDecision(with_puts(change, event), {})

        written = await self._access.write(first.options, serialize_request(first), decide, context)
        if rejection := written.answer.get("refusal"):
            raise AlreadyExists(
                f"the import conflicts with a concurrent change: {rejection}",
                hint="run `cloudless volume list` to see the existing volumes",
            )
        return written.revision


def _validate_first_message(first: pb.ImportVolumeRequest) -> None:
    problems = []
    if first.WhichOneof("body"):
        problems.append(
            FieldViolation("data", "must not be set in the first message, which only identifies the volume")
        )
    if not is_claim(first.name) and not _is_volume_of_slot(first.name):
        problems.append(
            FieldViolation(
                "name",
                "must be either WORKLOAD.VOLUME.SLOT or a volume claim name of 1 to 63 lowercase letters, "
                "digits or hyphens",
            )
        )
    if first.namespace and not NAME_PATTERN.fullmatch(first.namespace):
        problems.append(
            FieldViolation("namespace", "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'")
        )
    if first.options.request_id and not REQUEST_ID_PATTERN.fullmatch(first.options.request_id):
        problems.append(
            FieldViolation(
                "options.request_id",
                "must be 1 to 128 characters long and contain only letters, digits, '.', '_' and '-'",
            )
        )
    if problems:
        raise InvalidSpec(problems)


def _is_volume_of_slot(name: str) -> bool:
    parsed = parse_name(name)
    return parsed is not None and parsed.slot is not None and is_valid_name(name) and name.endswith(f".{parsed.slot}")


async def _read_request(requests: Requests, timeout_s: float) -> pb.ImportVolumeRequest | None:
    try:
        async with asyncio.timeout(timeout_s):
            return await anext(requests, None)
    except TimeoutError as error:
        raise InvalidSpec([FieldViolation("data", f"the client sent no archive data for {timeout_s:.0f} s")]) from error


async def _read_parts(requests: Requests) -> AsyncGenerator[VolumePart, None]:
    while (request := await _read_request(requests, IDLE_TIMEOUT_S)) is not None:
        if request.WhichOneof("body") == "sha256":
            yield VolumePart(sha256=request.sha256)
            return
        yield VolumePart(data=request.data)
    raise InvalidSpec(
        [FieldViolation("sha256", "the upload ended without a checksum, so the archive may be truncated")]
    )
