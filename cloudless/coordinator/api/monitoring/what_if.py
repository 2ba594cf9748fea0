"""Handle the RPCs of WhatIfService. Any coordinator can serve them, because they change nothing."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.nodes import find_node
from cloudless.coordinator.identity.caller import current_actor
from cloudless.core.monitoring.what_if.balance import plan_balance
from cloudless.core.monitoring.what_if.drain import DrainReport, predict_drain
from cloudless.core.monitoring.what_if.loss import resolve_loss
from cloudless.core.monitoring.what_if.prediction import predict_loss
from cloudless.core.state import View
from cloudless.errors import TooLarge, Unavailable
from cloudless.rpc.loss_reports import encode_report
from cloudless.rpc.v1 import what_if_pb2 as pb

PLANS_PER_REPORT = 5
"""The typical number of plans for one report. The estimate decides whether planning runs in a separate thread."""


class WhatIfHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._members = context.members
        self._planner = context.planner
        self._dns_check = context.dns_check

    async def PredictLoss(self, request: pb.PredictLossRequest, context: Any) -> pb.PredictLossResponse:
        view = await self._access.read_view(request.read, context)
        members, names = self._members.views(), dict.fromkeys(request.lose)
        voters = {member.label: member.healthy for member in members if not member.learner}
        if not voters:
            raise Unavailable("the coordinator has not read the list of etcd members yet", hint="try again")
        resolved = await self._dns_check.resolve_routes()

        def predict(state: View) -> list[pb.LossReport]:
            now_ms = self._access.clock.wall_ms()
            cases = [list(names)] if names else [[id] for id, node in sorted(state.nodes.items()) if node.reachable]
            losses = (resolve_loss(state, members, case) for case in cases)
            return [encode_report(predict_loss(state, loss, voters, now_ms, resolved)) for loss in losses]

        cost = PLANS_PER_REPORT * (len(view.tasks) + len(view.nodes)) * (1 if names else len(view.nodes))
        try:
            reports = await self._planner.make(view, cost, current_actor(), predict)
        except TooLarge as error:
            raise TooLarge(
                "the what-if analysis exceeded its time limit",
                hint="analyze one node with `--lose NODE`, or try again when the coordinator is less busy",
            ) from error
        return pb.PredictLossResponse(header=self._access.header(), reports=reports)

    async def PlanBalance(self, request: pb.PlanBalanceRequest, context: Any) -> pb.PlanBalanceResponse:
        view = await self._access.read_view(request.read, context)
        now_ms = self._access.clock.wall_ms()
        cost = len(view.workloads) * (len(view.tasks) + len(view.nodes))
        report = await self._planner.make(view, cost, current_actor(), lambda state: plan_balance(state, now_ms))
        return pb.PlanBalanceResponse(header=self._access.header(), **asdict(report))

    async def PredictDrain(self, request: pb.PredictDrainRequest, context: Any) -> pb.PredictDrainResponse:
        view = await self._access.read_view(request.read, context)

        def predict(state: View) -> DrainReport:
            node = find_node(state, request.node_id)
            return predict_drain(state, node.id, self._access.clock.wall_ms(), has_deadline=request.has_deadline)

        cost = PLANS_PER_REPORT * (len(view.tasks) + len(view.nodes))
        try:
            report = await self._planner.make(view, cost, current_actor(), predict)
        except TooLarge as error:
            raise TooLarge(
                "the preview of the drain exceeded its time limit", hint="try again when the coordinator is less busy"
            ) from error
        return pb.PredictDrainResponse(header=self._access.header(), **asdict(report))
