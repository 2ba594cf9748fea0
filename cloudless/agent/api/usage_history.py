"""Implement AgentUsageService, through which coordinators read this node's usage history and disk usage."""

from __future__ import annotations

from typing import Any

from cloudless.agent.usage_history.disk_survey import DiskSurveyor
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.series import ABSENT, DAY, HOUR, RESPONSE_SERIES_MAX
from cloudless.rpc.v1 import agent_usage_pb2 as pb

SERVICE = pb.DESCRIPTOR.services_by_name["AgentUsageService"]


class AgentUsage:
    def __init__(self, history: UsageHistory, surveyor: DiskSurveyor) -> None:
        self._history = history
        self._surveyor = surveyor

    async def SurveyDisks(self, request: pb.SurveyDisksRequest, context: Any) -> pb.SurveyDisksResponse:
        measurements = (item for disk in (await self._surveyor.survey()).values() for item in disk)
        return pb.SurveyDisksResponse(items=[pb.SurveyDisksResponse.Item(**item._asdict()) for item in measurements])

    async def ReadRecordedUsage(
        self, request: pb.ReadRecordedUsageRequest, context: Any
    ) -> pb.ReadRecordedUsageResponse:
        owners = set(request.owners)
        response = pb.ReadRecordedUsageResponse(truncated=not owners.isdisjoint(self._history.omitted_owners))
        keys = [key for key in self._history.series if key.owner in owners]
        for key in sorted(keys, key=lambda key: (key.route, key)):  # CPU and memory come before the routes
            values = self._history.series[key].read(DAY if request.whole_day else HOUR, request.last_minute)
            if max(values) == ABSENT:
                continue
            if len(response.series) == RESPONSE_SERIES_MAX:
                response.truncated = True
                break
            response.series.add(**key._asdict(), values=values)
        return response
