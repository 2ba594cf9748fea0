"""VolumeService handlers that list, inspect, adopt, release, move and delete persistent volumes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from cloudless.coordinator.api.backups.volumes.volume_ages import add_backup_times
from cloudless.coordinator.api.standbys.standby_messages import add_standbys
from cloudless.coordinator.api.state_access import (
    StateAccess,
    WriteDecision,
    check_revision,
    deadline_s,
    not_found,
    serialize_request,
    with_puts,
)
from cloudless.coordinator.api.volumes.volume_sizes import Measurer, measure_sizes
from cloudless.coordinator.identity.caller import may_see, require_allowed
from cloudless.core.backups.restores.destination import list_related_volumes
from cloudless.core.model import BackupRepository, VolumeRecord
from cloudless.core.orchestration.volumes.move_requests import (
    VolumeMovePlan,
    can_move_incrementally,
    cancel_move,
    find_colocated_volumes,
    plan_volume_move,
)
from cloudless.core.plan import Change
from cloudless.core.protection.ci_data_guard import authorize_deletion
from cloudless.core.standbys.undo_snapshots import warn_about_move
from cloudless.core.state import View
from cloudless.core.text.folder_names import find_folder_path
from cloudless.core.text.quantities import format_size
from cloudless.core.volumes import lifecycle_operations, trash
from cloudless.core.volumes.claims import belongs_to_workload
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.core.volumes.names import is_claim, parse_name
from cloudless.core.volumes.status import VolumeStatus, list_volumes
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict, FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import volume_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions


class VolumeHandlers:
    """Handle all RPCs of VolumeService except imports and undeletes."""

    def __init__(self, access: StateAccess, transfers: Measurer) -> None:
        self._access = access
        self._transfers = transfers

    async def ListVolumes(self, request: pb.ListVolumesRequest, context: Any) -> pb.ListVolumesResponse:
        view = await self._access.read_view(request.read, context)
        listed = trash.list_deleted(view) if request.deleted else list_volumes(view)
        matches = [volume for volume in listed if request.namespace in ("", volume.namespace)]
        if request.workload:
            matches = [
                volume
                for volume in matches
                if belongs_to_workload(view, volume.namespace, request.workload, volume.name)
            ]
        messages = [to_volume_message(volume) for volume in matches if may_see(volume.namespace)]
        _add_backup_times(view, messages)
        _add_related_volumes(view, messages)
        _add_standbys(view, messages, self._access.clock.wall_ms())
        return pb.ListVolumesResponse(header=self._access.header(), volumes=messages)

    async def GetVolume(self, request: pb.GetVolumeRequest, context: Any) -> pb.GetVolumeResponse:
        namespace, name = parse_volume_ref(request)
        view = await self._access.read_view(request.read, context)
        matches = _find_by_name(view, namespace, name)
        if not matches:
            raise trash.explain_deleted(view, namespace, name) or not_found("volume", name)
        originals = [volume for volume in matches if volume.state != COPY]
        response = pb.GetVolumeResponse(
            header=self._access.header(),
            volume=to_volume_message(originals[0]) if originals else None,
            copies=[to_volume_message(volume) for volume in matches if volume.state == COPY],
        )
        _add_backup_times(view, [response.volume, *response.copies])
        _add_related_volumes(view, response.copies)
        _add_standbys(view, [response.volume], self._access.clock.wall_ms())
        return response

    async def InspectVolumes(self, request: pb.InspectVolumesRequest, context: Any) -> pb.InspectVolumesResponse:
        view = await self._access.read_view(request.read, context)
        namespace, ids = request.namespace or "default", set(request.ids) - {""}
        listed = [*trash.list_deleted(view), *list_volumes(view)]
        volumes = [volume for volume in listed if volume.namespace == namespace and volume.id in ids]
        online = [volume for volume in volumes if volume.node_id in view.nodes and view.nodes[volume.node_id].reachable]
        sizes = await measure_sizes(self._transfers, online, deadline_s(context))
        details = [
            pb.VolumeDetails(
                id=volume.id,
                node_id=volume.node_id,
                size_bytes=sizes.get((volume.node_id, volume.id)),
                undoable=trash.is_undoable(view, volume),
                permanent_reason=trash.explain_permanent_deletion(view, volume.node_id),
            )
            for volume in volumes
        ]
        return pb.InspectVolumesResponse(header=self._access.header(), volumes=details)

    async def AdoptVolume(self, request: pb.AdoptVolumeRequest, context: Any) -> pb.AdoptVolumeResponse:
        def plan(view: View, namespace: str, name: str) -> Change | None:
            return lifecycle_operations.adopt(
                view,
                namespace,
                name,
                self._access.clock.wall_ms(),
                request.node_id,
                request.id,
                with_matching=request.with_matching,
            )

        revision = await self._write(request, context, plan, "VolumeAdopted")
        namespace, name = parse_volume_ref(request)
        messages = [
            to_volume_message(volume) for volume in _find_by_name(self._access.view, namespace, name) if volume.revision
        ]
        return pb.AdoptVolumeResponse(header=self._access.header(revision), volume=messages[0] if messages else None)

    async def ReleaseVolume(self, request: pb.ReleaseVolumeRequest, context: Any) -> pb.ReleaseVolumeResponse:
        def plan(view: View, namespace: str, name: str) -> Change | None:
            return lifecycle_operations.release(view, namespace, name, self._access.clock.wall_ms())

        return pb.ReleaseVolumeResponse(
            header=self._access.header(await self._write(request, context, plan, "VolumeReleased"))
        )

    async def MoveVolume(self, request: pb.MoveVolumeRequest, context: Any) -> pb.MoveVolumeResponse:
        namespace, name = parse_volume_ref(request)
        request.node_id = request.dry_run_node_id or request.node_id
        if not request.node_id:
            raise InvalidSpec([FieldViolation("node_id", "is required")])
        order_id = self._access.ids.new()
        view = await self._access.read_view(ReadOptions(), context)
        sizes: dict[str, int] = {}

        def plan_move(view: View) -> VolumeMovePlan:
            return plan_volume_move(
                view, namespace, name, request.node_id, order_id, self._access.clock.wall_ms(), sizes
            )

        if plan_move(view).change is not None:  # otherwise there is nothing to move
            sizes = await self._measure(view, request, deadline_s(context))

        def decide(view: View) -> WriteDecision:
            check_volume_revision(view, namespace, name, request)
            order = plan_move(view)
            if order.change is None:
                return WriteDecision(None, {"names": list(order.volumes)})
            event = self._access.event("VolumeMoving", f"volume/{namespace}/{name}", order.change.reason)
            return WriteDecision(with_puts(order.change, event), {"names": list(order.volumes)})

        if request.dry_run_node_id:
            revision, answer = view.revision, decide(view).answer
        else:
            written = await self._access.write(request.options, serialize_request(request), decide, context)
            revision, answer = written.revision, written.answer
        volumes = [
            volume
            for moved_name in answer["names"]
            for volume in _find_by_name(self._access.view, namespace, moved_name)
        ]
        stored = filter(None, (find_volume(view, namespace, moved_name) for moved_name in answer["names"]))
        leaving = (volume.record for volume in stored if volume.record.node_id != request.node_id)
        return pb.MoveVolumeResponse(
            warnings=filter(None, (warn_about_move(record, self._access.clock.wall_ms()) for record in leaving)),
            header=self._access.header(revision),
            volumes=[to_volume_message(volume) for volume in volumes if volume.revision],
        )

    async def CancelVolumeMove(self, request: pb.CancelVolumeMoveRequest, context: Any) -> pb.CancelVolumeMoveResponse:
        revision = await self._write(request, context, cancel_move, "VolumeMoveCancelled")
        return pb.CancelVolumeMoveResponse(header=self._access.header(revision))

    async def _measure(self, view: View, request: pb.MoveVolumeRequest, timeout_s: float) -> dict[str, int]:
        """Measure the volumes that will be moved, and return their sizes in bytes, keyed by volume name.

        Raises Conflict if the target node does not have enough free space.
        """
        group = find_colocated_volumes(view, request.namespace or "default", request.name)
        names = {volume.record.id: volume.record.name for volume in group}
        source, target = await asyncio.gather(
            self._transfers.measure(group[0].record.node_id, names, timeout_s),
            self._transfers.measure(request.node_id, (), timeout_s),
        )
        if missing := sorted(name for id, name in names.items() if id not in source.size_bytes):
            raise Conflict(f"the directory of volume {missing[0]} does not exist on node {group[0].record.node_id}")
        size = sum(source.size_bytes.values())
        # A pool has its own free space, and an incremental move that lacks space fails before any task stops.
        if size > target.free_bytes and not can_move_incrementally(view, group):
            required, free = format_size(size), format_size(target.free_bytes)
            has_deleted = any(volume.node_id == request.node_id for volume in trash.list_deleted(view))
            raise Conflict(
                f"volume {request.name} needs {required} of disk space, but node {request.node_id} has only {free} "
                "free for volumes",
                hint=f"to free up space, purge deleted volumes on node {request.node_id} (see `cloudless "
                "volume list --deleted`)"
                if has_deleted
                else "",
            )
        return {names[id]: size_bytes for id, size_bytes in source.size_bytes.items()}

    async def DeleteVolume(self, request: pb.DeleteVolumeRequest, context: Any) -> pb.DeleteVolumeResponse:
        namespace, name = parse_volume_ref(request)

        def decide(view: View) -> WriteDecision:
            check_volume_revision(view, namespace, name, request)
            now_ms = self._access.clock.wall_ms()
            deletion = lifecycle_operations.delete(
                view, namespace, name, now_ms, request.node_id, request.id, purge=request.purge
            )
            require_allowed(partial(authorize_deletion, view, namespace, name, deletion))
            event = self._access.event("VolumeDeleted", f"volume/{namespace}/{name}", deletion.change.reason)
            answer = {"node_ids": list(deletion.node_ids), "undoable": deletion.undoable}
            return WriteDecision(with_puts(deletion.change, event), answer)

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        response = pb.DeleteVolumeResponse(header=self._access.header(written.revision), **written.answer)
        if response.node_ids and not (request.purge or response.undoable):
            response.permanent_reason = trash.explain_permanent_deletion(self._access.view, response.node_ids[0])
        return response

    async def _write(
        self, request: Any, context: Any, plan: Callable[[View, str, str], Change | None], event_kind: str
    ) -> int:
        """Commit an update to a volume, and return the store revision of the write. The `plan` callback computes the
        update.

        `plan` returns None if the volume is already in the requested state.
        """
        namespace, name = parse_volume_ref(request)

        def decide(view: View) -> WriteDecision:
            check_volume_revision(view, namespace, name, request)
            change = plan(view, namespace, name)
            if change is None:
                return WriteDecision(None, {})
            event = self._access.event(event_kind, f"volume/{namespace}/{name}", change.reason)
            return WriteDecision(with_puts(change, event), {})

        return (await self._access.write(request.options, serialize_request(request), decide, context)).revision


def parse_volume_ref(request: Any) -> tuple[str, str]:
    """Return the namespace and volume name of a request, or raise InvalidSpec if the name is invalid."""
    if parse_name(request.name) is None and not is_claim(request.name):
        problem = "must be a claim name, WORKLOAD.VOLUME.SLOT or WORKLOAD.VOLUME, as shown by `volume list`"
        raise InvalidSpec([FieldViolation("name", problem)])
    return request.namespace or "default", request.name


def _find_by_name(view: View, namespace: str, name: str) -> list[VolumeStatus]:
    return [volume for volume in list_volumes(view) if (volume.namespace, volume.name) == (namespace, name)]


def check_volume_revision(view: View, namespace: str, name: str, request: Any) -> None:
    stored = view.entries_of(VolumeRecord).get((namespace, name))
    check_revision(stored.mod_revision if stored else 0, request.options, f"volume {name}")


def _add_backup_times(view: View, messages: list[pb.PersistentVolume]) -> None:
    if view.entries_of(BackupRepository):
        add_backup_times(view, messages)


def _add_related_volumes(view: View, messages: Iterable[pb.PersistentVolume]) -> None:
    for copy in (message for message in messages if message.state == COPY):
        matching = lifecycle_operations.find_matching_copies(view, copy.namespace, copy.name, copy.id)
        copy.matching_volumes.extend(other.held.name for other in matching)
        related = list_related_volumes(view, copy.namespace, [copy.name])
        copy.related_volumes.extend(other.name for other in related if other.name != copy.name)


def _add_standbys(view: View, messages: list[pb.PersistentVolume], now_ms: int) -> None:
    if any(message.HasField("protection") for message in messages):
        add_standbys(view, messages, now_ms)


def to_volume_message(volume: VolumeStatus) -> pb.PersistentVolume:
    other_version = volume.other_version
    return pb.PersistentVolume(
        namespace=volume.namespace,
        name=volume.name,
        id=volume.id,
        node_id=volume.node_id,
        state=volume.state,
        task_ids=volume.task_ids,
        created_at_ms=volume.created_at_ms,
        revision=volume.revision,
        drive=volume.drive,
        path=find_folder_path(volume.name) or None,
        restore=codec.to_message(volume.restore, objects_pb2.VolumeRestore) if volume.restore is not None else None,
        deleted_at_ms=volume.deleted_at_ms or None,
        expires_at_ms=volume.expires_at_ms or None,
        snapshot_number=volume.snapshot_number or None,
        move=codec.to_message(volume.move, objects_pb2.VolumeMove) if volume.move is not None else None,
        protection=codec.to_message(volume.protection, objects_pb2.VolumeProtection) if volume.protection else None,
        switch=codec.to_message(volume.switch, objects_pb2.VolumeSwitch) if volume.switch else None,
        failovers=[codec.to_message(failover, objects_pb2.VolumeFailover) for failover in volume.failovers],
        other_version=codec.to_message(other_version, objects_pb2.OtherVersion) if other_version else None,
    )
