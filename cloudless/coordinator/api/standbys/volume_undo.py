"""Handlers that list the undo snapshots of a volume and store requests to revert to them."""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.standbys.standby_storage import AgentStandbyStorage
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request, with_puts
from cloudless.coordinator.api.volumes.volumes import check_volume_revision, parse_volume_ref, to_volume_message
from cloudless.coordinator.standbys.snapshot_calls import list_existing
from cloudless.core.standbys import undo_snapshots
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.state import View
from cloudless.core.volumes.status import list_volumes
from cloudless.errors import CloudlessError
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import volume_undo_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

_SNAPSHOT_FIELDS = ("number", "id", "source_id", "captured_at_ms", "label")


class UndoHandlers:
    """Handle the RPCs of VolumeUndoService."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._dialer = context.dialer

    async def ListUndoSnapshots(
        self, request: pb.ListUndoSnapshotsRequest, context: Any
    ) -> pb.ListUndoSnapshotsResponse:
        namespace, name = parse_volume_ref(request)
        view = await self._access.read_view(request.read, context)
        group = undo_snapshots.get_snapshot_group(view, namespace, name)
        snapshots = undo_snapshots.list_usable_snapshots(view, group, name, await self._list_existing(group))
        messages = [codec.to_message(snapshot, objects_pb2.UndoSnapshot) for snapshot in snapshots]
        return pb.ListUndoSnapshotsResponse(header=self._access.header(), snapshots=messages)

    async def RevertVolume(self, request: pb.RevertVolumeRequest, context: Any) -> pb.RevertVolumeResponse:
        namespace, name = parse_volume_ref(request)
        view = await self._access.read_view(ReadOptions(), context)
        existing: undo_snapshots.Existing | CloudlessError
        try:
            existing = await self._list_existing(undo_snapshots.get_snapshot_group(view, namespace, name))
        except CloudlessError as error:  # A repeated request must still get its stored answer.
            existing = error

        def decide(view: View) -> WriteDecision:
            if isinstance(existing, CloudlessError):
                raise existing
            return self._decide_revert(view, request, existing)

        if request.dry_run:
            answer, header = decide(view).answer, self._access.header()
        else:
            written = await self._access.write(request.options, serialize_request(request), decide, context)
            answer, header = written.answer, self._access.header(written.revision)
        listed = (volume for volume in list_volumes(self._access.view) if volume.namespace == namespace)
        volumes = [to_volume_message(volume) for volume in listed if volume.revision and volume.name in answer["names"]]
        return pb.RevertVolumeResponse(
            header=header, volumes=volumes, snapshot=answer["snapshot"], order=answer["order"]
        )

    def _decide_revert(
        self, view: View, request: pb.RevertVolumeRequest, existing: undo_snapshots.Existing
    ) -> WriteDecision:
        namespace, name = parse_volume_ref(request)
        check_volume_revision(view, namespace, name, request)
        group, order = undo_snapshots.get_snapshot_group(view, namespace, name), self._access.ids.new()
        snapshot = undo_snapshots.get_usable_snapshot(view, group, name, request.number, existing)
        change = undo_snapshots.plan_revert(view, group, snapshot, order, self._access.clock.wall_ms())
        message = f"revert to snapshot {snapshot.number}, which was taken before {snapshot.label}"
        event = self._access.event("VolumeRevertRequested", f"volume/{namespace}/{name}", message)
        answer = {
            "order": order,
            "names": list(undo_snapshots.select_captured(group, snapshot).names),
            "snapshot": {field: getattr(snapshot, field) for field in _SNAPSHOT_FIELDS},
        }
        return WriteDecision(with_puts(change, event), answer)

    async def _list_existing(self, group: VolumeGroup) -> undo_snapshots.Existing:
        return await list_existing(AgentStandbyStorage(self._access.view, self._dialer), [group])
