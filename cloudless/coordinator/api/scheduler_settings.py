"""ClusterService handlers for the scheduler settings, which control node scoring, preemption and rebalancing."""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.state_access import ClusterSetting, StateAccess
from cloudless.core import keys
from cloudless.core.model import SchedulerRecord
from cloudless.core.scheduling import get_scheduler_settings, validate_scheduler_settings
from cloudless.core.scheduling.settings import DEFAULT_BALANCE, WEIGHTS
from cloudless.core.state.cluster_view import revision_of
from cloudless.rpc import codec
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

SCHEDULER = ClusterSetting(
    keys.SCHEDULER,
    "scheduler",
    "SchedulerSet",
    fields=(*WEIGHTS, "preemption", "rebalance_after_s"),
    find=get_scheduler_settings,
    check=validate_scheduler_settings,
)


class SchedulerHandlers:
    """Handle the scheduler settings RPCs of ClusterService on any coordinator."""

    def __init__(self, access: StateAccess) -> None:
        self._access = access

    async def GetScheduler(self, request: pb.GetSchedulerRequest, context: Any) -> pb.GetSchedulerResponse:
        view = await self._access.read_view(request.read, context)
        return pb.GetSchedulerResponse(
            header=self._access.header(),
            settings=_to_message(get_scheduler_settings(view)),
            revision=revision_of(view, keys.SCHEDULER),
        )

    async def SetScheduler(self, request: pb.SetSchedulerRequest, context: Any) -> pb.SetSchedulerResponse:
        written = await self._access.change_setting(SCHEDULER, _complete_weights(request), context)
        view = self._access.view
        return pb.SetSchedulerResponse(
            header=self._access.header(written.revision),
            settings=_to_message(get_scheduler_settings(view)),
            revision=revision_of(view, keys.SCHEDULER),
        )


def _complete_weights(request: pb.SetSchedulerRequest) -> pb.SetSchedulerRequest:
    """Let `pack` and `balance` replace each other, and let a reset select the weights of a new cluster."""
    completed = pb.SetSchedulerRequest()
    if request.pack:
        completed.balance = 0
    elif request.balance or request.defaults:
        completed.pack = 0
        completed.balance = DEFAULT_BALANCE
    completed.MergeFrom(request)
    return completed


def _to_message(record: SchedulerRecord) -> objects_pb2.SchedulerRecord:
    message: objects_pb2.SchedulerRecord = codec.to_message(record, objects_pb2.SchedulerRecord)
    return message
