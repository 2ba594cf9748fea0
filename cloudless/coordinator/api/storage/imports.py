"""VolumeService.ImportVolume: an archive goes through this coordinator to an agent, and becomes a volume."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.access import Access, Decided, content_of, deadline_s, with_puts
from cloudless.coordinator.api.storage.transfers import Measured, VolumeTransfers
from cloudless.core import keys
from cloudless.core.model import HeldVolume
from cloudless.core.plan import Change
from cloudless.core.state import View
from cloudless.core.volumes.copies import find_volume
from cloudless.core.volumes.deletions import order_deletion
from cloudless.core.volumes.imports import build_held, is_imported, list_candidates, record_import, require_new
from cloudless.core.volumes.names import is_claim, is_valid_name, parse_name
from cloudless.errors import AlreadyExists, Conflict, InvalidSpec, Problem, Unavailable
from cloudless.rpc.v1 import volume_pb2 as pb
from cloudless.rpc.v1.agent_pb2 import VolumePart

IMPORTS_AT_ONCE_MAX = 8
ASKED_NODES_MAX = 16
"""So many are asked how much room they have."""
FIRST_WAIT_S = 10.0
SILENCE_S = 600.0
"""For how long a sender may have nothing to send."""

Requests = AsyncIterator[pb.ImportVolumeRequest]


class VolumeImports:
    """The part of VolumeService that takes archives."""

    def __init__(self, access: Access, transfers: VolumeTransfers) -> None:
        self._access = access
        self._transfers = transfers
        self._under_way = 0

    async def ImportVolume(self, requests: Requests, context: Any) -> AsyncGenerator[pb.ImportVolumeResponse, None]:
        first = await _read(requests, FIRST_WAIT_S) or pb.ImportVolumeRequest()
        _check(first)
        await self._access.replica.linearize(timeout_s=deadline_s(context))
        view, request_id = self._access.view, first.options.request_id or self._access.ids.new()
        held = build_held(view, first.namespace or "default", first.name, request_id, self._access.clock.wall_ms())
        revision = 0
        if not is_imported(view, held):
            require_new(view, held)
            node_id = await self._choose(list_candidates(view, held, first.node_id), deadline_s(context))
            node = view.nodes.get(node_id)
            agent_id = node.info.agent_id if node is not None and node.info is not None else ""
            if self._under_way >= IMPORTS_AT_ONCE_MAX:
                raise Unavailable(f"{IMPORTS_AT_ONCE_MAX} imports already go through this coordinator")
            self._under_way += 1
            try:
                yield pb.ImportVolumeResponse(header=self._access.header(), node_id=node_id)
                async with aclosing(_read_parts(requests)) as parts:
                    await self._transfers.hand_in(node_id, held, parts)
            finally:
                self._under_way -= 1
            revision = await self._record(first, held, node_id, agent_id, context)
        known = find_volume(self._access.view, held.namespace, held.name)
        node_id = known.record.node_id if known is not None else ""
        yield pb.ImportVolumeResponse(header=self._access.header(revision), node_id=node_id, done=True)

    async def _choose(self, node_ids: Sequence[str], timeout_s: float) -> str:
        """Return the node with most room for volumes. Raises what the first says if none answers."""
        asked = node_ids[:ASKED_NODES_MAX]
        measuring = (self._transfers.measure(node_id, (), timeout_s) for node_id in asked)
        answers = await asyncio.gather(*measuring, return_exceptions=True)
        free = {id: one.free_bytes for id, one in zip(asked, answers, strict=True) if isinstance(one, Measured)}
        if not free:
            raise next(one for one in answers if isinstance(one, BaseException))
        return max(free, key=free.__getitem__)

    async def _record(
        self, first: pb.ImportVolumeRequest, held: HeldVolume, node_id: str, agent_id: str, context: Any
    ) -> int:
        """Make the directory the volume, or have it deleted if another came first. Raises AlreadyExists then."""

        def decide(view: View) -> Decided:
            if is_imported(view, held):
                return Decided(None, {})
            try:
                change = record_import(view, held, node_id, agent_id)
            except (AlreadyExists, Conflict) as error:
                deletion = order_deletion(view, {held.id: node_id}, Change())
                return Decided(replace(deletion, reason=f"undo the import of {held.name}"), {"refusal": error.message})
            event = self._access.event("VolumeImported", f"volume/{held.namespace}/{held.name}", change.reason)
            return Decided(with_puts(change, event), {})

        written = await self._access.write(first.options, content_of(first), decide, context)
        if refusal := written.answer.get("refusal"):
            raise AlreadyExists(f"the import was overtaken: {refusal}", hint="see cloudless volume list")
        return written.revision


def _check(first: pb.ImportVolumeRequest) -> None:
    problems = []
    if first.WhichOneof("body"):
        problems.append(Problem("data", "must not be in the first message, which names the volume"))
    if not is_claim(first.name) and not _is_volume_of_slot(first.name):
        problems.append(Problem("name", "must be a claim (1 to 63 of a-z, 0-9 and '-') or WORKLOAD.VOLUME.SLOT"))
    if first.namespace and not keys.NAME_PATTERN.fullmatch(first.namespace):
        problems.append(Problem("namespace", "must be 1 to 63 of a-z, 0-9, '-' and '.'"))
    if first.options.request_id and not keys.REQUEST_ID_PATTERN.fullmatch(first.options.request_id):
        problems.append(Problem("options.request_id", "must be 1 to 128 of letters, digits, '.', '_' and '-'"))
    if problems:
        raise InvalidSpec(problems)


def _is_volume_of_slot(name: str) -> bool:
    parsed = parse_name(name)
    return parsed is not None and parsed.slot is not None and is_valid_name(name) and name.endswith(f".{parsed.slot}")


async def _read(requests: Requests, timeout_s: float) -> pb.ImportVolumeRequest | None:
    try:
        async with asyncio.timeout(timeout_s):
            return await anext(requests, None)
    except TimeoutError as error:
        raise InvalidSpec([Problem("data", f"nothing has come for {timeout_s:.0f} s")]) from error


async def _read_parts(requests: Requests) -> AsyncGenerator[VolumePart, None]:
    while (request := await _read(requests, SILENCE_S)) is not None:
        if request.WhichOneof("body") == "sha256":
            yield VolumePart(sha256=request.sha256)
            return
        yield VolumePart(data=request.data)
    raise InvalidSpec([Problem("sha256", "must be the last message: without it the archive counts as cut off")])
