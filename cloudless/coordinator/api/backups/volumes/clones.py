"""Handle CloneVolume. The leader carries out a clone like a restore."""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.backups.volumes.free_space import measure_free_space
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request, with_puts
from cloudless.coordinator.api.volumes.volumes import parse_volume_ref
from cloudless.coordinator.identity.caller import current_actor, manages_identities, may_see
from cloudless.core.backups import clone_exposure
from cloudless.core.backups.volume_clones import CloneOrder, plan_clones
from cloudless.core.confirmation import build_unconfirmed_error
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.state.cluster_view import View
from cloudless.core.state.preview_catalog import find_preview, get_project
from cloudless.core.volumes.inherited_protection import list_project_workloads
from cloudless.core.volumes.names import is_valid_name
from cloudless.errors import Denied, FieldViolation, InvalidSpec
from cloudless.rpc.v1 import volume_restore_pb2 as pb


class CloneHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._dialer = context.dialer

    async def CloneVolume(self, request: pb.CloneVolumeRequest, context: Any) -> pb.CloneVolumeResponse:
        source_namespace, name = parse_volume_ref(request)
        namespace = request.new_namespace or source_namespace
        if not (NAME_PATTERN.fullmatch(namespace) and is_valid_name(request.new_name)):
            raise InvalidSpec([FieldViolation("target", "its project and name may contain only a-z, 0-9, '-' and '.'")])
        if not may_see(namespace):
            raise Denied(f"user {current_actor()} has no access to project {namespace}")
        order = CloneOrder(
            id=self._access.ids.new(),
            source_namespace=source_namespace,
            namespace=namespace,
            names={name: request.new_name},
            free_bytes=await measure_free_space(self._access.view, self._dialer),
            now_ms=self._access.clock.wall_ms(),
            at_ms=request.at_ms,
        )

        def decide(view: View) -> WriteDecision:
            if find_preview(view, namespace):
                hint = "an admin must name the volume in `cloudless preview enable`"
                raise Denied(f"cannot clone a volume into {namespace}, because it is a preview", hint=hint)
            change = plan_clones(view, order)
            if namespace != source_namespace:
                _require_consent(view, order, request)
            event = self._access.event("VolumeRestoring", f"volume/{namespace}/{request.new_name}", change.reason)
            return WriteDecision(with_puts(change, event), {"order": order.id})

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.CloneVolumeResponse(header=self._access.header(written.revision), **written.answer)


def _require_consent(view: View, order: CloneOrder, request: pb.CloneVolumeRequest) -> None:
    """A project that mounts the clone only later chooses its internet access in that deployment."""
    source, namespace = get_project(view, order.source_namespace), order.namespace
    readers = clone_exposure.list_new_readers(view, source, namespace, order.now_ms)
    if readers and not request.share_data:
        names = f" ({', '.join(readers)})" if manages_identities() else ""
        raise build_unconfirmed_error(
            f"project {namespace} has operators without access to project {source}{names}, who could read all data in "
            "the clone, including any database password",
            "add --share-data",
        )
    specs = {record.name: record.spec for record in list_project_workloads(view, namespace)}
    online = clone_exposure.list_online_workloads(specs, request.new_name)
    if online and not request.allow_outbound:
        raise build_unconfirmed_error(
            f"project {namespace} already mounts volume {request.new_name}, and its services with internet access "
            f"({', '.join(online)}) {clone_exposure.OUTBOUND_HARM} with the data of project {source}",
            "add --allow-outbound",
            clone_exposure.ISOLATION_REMEDY,
        )
