"""ClusterService handlers for the autopilot's settings and status."""

from __future__ import annotations

from dataclasses import fields
from typing import Any

from cloudless.coordinator.api.cluster.members import MemberHandlers
from cloudless.coordinator.api.state_access import ClusterSetting, StateAccess
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.core import keys
from cloudless.core.cluster.membership.autopilot_settings import check_autopilot
from cloudless.core.cluster.membership.membership_queries import autopilot_of, autopilot_status_of, replacements_of
from cloudless.core.model import AutopilotRecord
from cloudless.core.state.cluster_view import revision_of
from cloudless.rpc import codec
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

AUTOPILOT = ClusterSetting(
    keys.AUTOPILOT,
    "autopilot",
    "AutopilotSet",
    fields=tuple(
        field.name for field in fields(AutopilotRecord) if field.name not in ("updated_at_ms", "unknown_fields")
    ),
    find=autopilot_of,
    check=check_autopilot,
)


class AutopilotHandlers:
    """Handle the autopilot RPCs of ClusterService.

    Any coordinator can respond, because the leader stores the autopilot's status in the cluster state.
    """

    def __init__(self, access: StateAccess, members: Members, member_handlers: MemberHandlers) -> None:
        self._access = access
        self._members = members
        self._member_handlers = member_handlers

    async def GetAutopilot(self, request: pb.GetAutopilotRequest, context: Any) -> pb.GetAutopilotResponse:
        view = await self._access.read_view(request.read, context)
        await self._members.refresh()
        members = await self._member_handlers.describe_members()
        return pb.GetAutopilotResponse(
            header=self._access.header(),
            settings=_to_message(autopilot_of(view)),
            revision=revision_of(view, keys.AUTOPILOT),
            status=codec.to_message(autopilot_status_of(view), objects_pb2.AutopilotStatus),
            members=members,
            joiners=self._member_handlers.describe_joiners(),
            replacements=[
                self._member_handlers.describe_replacement(replacement.record)
                for replacement in replacements_of(view).values()
            ],
        )

    async def SetAutopilot(self, request: pb.SetAutopilotRequest, context: Any) -> pb.SetAutopilotResponse:
        written = await self._access.change_setting(AUTOPILOT, request, context)
        view = self._access.view
        return pb.SetAutopilotResponse(
            header=self._access.header(written.revision),
            settings=_to_message(autopilot_of(view)),
            revision=revision_of(view, keys.AUTOPILOT),
        )


def _to_message(record: AutopilotRecord) -> objects_pb2.AutopilotRecord:
    message: objects_pb2.AutopilotRecord = codec.to_message(record, objects_pb2.AutopilotRecord)
    return message
