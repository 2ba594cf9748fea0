"""Implement AgentUsageService, through which coordinators read this node's usage history and disk usage."""

from __future__ import annotations

from typing import Any

from cloudless.agent.usage_history.disk_survey import DiskSurveyor
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.series import ABSENT, DAY, HOUR, SeriesKey
from cloudless.rpc.v1 import agent_usage_pb2 as pb

SERVICE = pb.DESCRIPTOR.services_by_name["AgentUsageService"]
RESPONSE_BYTES_MAX = 4 << 20
"""This is enough for a day of 250 routes, or an hour of 1,000."""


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
        owners, metrics = set(request.owners), set(request.metrics)

        def is_selected(key: SeriesKey) -> bool:
            return key.owner in owners and key.metric in metrics

        response = pb.ReadRecordedUsageResponse(truncated=any(map(is_selected, self._history.omitted)))
        keys = filter(is_selected, self._history.series)
        size_bytes = 0
        for key in sorted(keys, key=lambda key: (key.route, key)):  # CPU and memory come before the routes
            values = self._history.series[key].read(DAY if request.whole_day else HOUR, request.last_minute)
            values = values[-request.steps :]
            if values.count(ABSENT) == len(values):
                continue
            if size_bytes >= RESPONSE_BYTES_MAX:
                response.truncated = True
                break
            size_bytes += response.series.add(**key._asdict(), values=values).ByteSize()
        return response
