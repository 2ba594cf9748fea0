"""Handlers of RecoveryService."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from dataclasses import fields, replace
from typing import Any

from cloudless.coordinator.api.backups.recovery.cluster_recovery import ClusterRecovery
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision
from cloudless.core import keys
from cloudless.core.backups.volumes.targets import TargetCredentials, parse_url, validate_target
from cloudless.core.model import BackupTargetRecord
from cloudless.core.network.public_dns import zone_catalog
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.core.text.recovery_keys import normalize_recovery_key
from cloudless.errors import Conflict, InvalidSpec
from cloudless.offline.state_repositories import RecoverySource
from cloudless.rpc.v1 import recovery_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

PROGRESS_PERIOD_S = 2.0


class RecoveryHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._context = context
        self._access = context.access
        self._lock = asyncio.Lock()

    async def CompleteRecovery(
        self, request: pb.CompleteRecoveryRequest, context: Any
    ) -> AsyncGenerator[pb.CompleteRecoveryResponse, None]:
        target, credentials = _parse_target(request)
        source = RecoverySource(target, credentials, normalize_recovery_key(request.recovery_key))
        await self._access.read_view(ReadOptions(), context)
        async with self._lock:
            recovery = ClusterRecovery(self._context, request.at_ms)
            task = asyncio.create_task(recovery.run(source), name="recovery")
            try:
                while not task.done():
                    yield pb.CompleteRecoveryResponse(progress=recovery.progress)
                    await asyncio.wait([task], timeout=PROGRESS_PERIOD_S)
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
        yield pb.CompleteRecoveryResponse(report=task.result())

    async def ResumeAutomation(self, request: pb.ResumeAutomationRequest, context: Any) -> pb.ResumeAutomationResponse:
        written = await self._access.write(request.options, b"resume-automation", self._plan_resume, context)
        header = self._access.header(written.revision)
        return pb.ResumeAutomationResponse(header=header, was_paused=written.answer["was_paused"])

    def _plan_resume(self, view: View) -> WriteDecision:
        zones = zone_catalog.plan_resume(view, self._access.clock.wall_ms())
        if view.cluster is None or not view.cluster.automation_paused:  # A restored snapshot pauses only the zones.
            return WriteDecision(zones if zones.puts else None, {"was_paused": bool(zones.puts)})
        if view.cluster.drill:
            raise Conflict(
                "cannot resume the cluster, because it was restored for a drill",
                hint="for a real recovery, restore the cluster onto empty hosts without --drill",
            )
        if view.cluster.recovering:
            raise Conflict(
                "cannot resume the cluster, because its recovery has not finished",
                hint="wait for `cloudless node add --restore`, or run that command again if it was interrupted",
            )
        resumed_at_ms = self._access.clock.wall_ms()
        message = "backups, schedules, heartbeats and DNS updates were resumed"
        change = Change(
            puts=(
                PutRecord(keys.CLUSTER, replace(view.cluster, automation_paused=False, resumed_at_ms=resumed_at_ms)),
                self._access.event("AutomationResumed", "cluster", message),
                *zones.puts,
            ),
            preconditions=(
                Precondition(keys.CLUSTER, self._access.replica.machine.mod_revision(keys.CLUSTER)),
                *zones.preconditions,
            ),
            reason=message,
        )
        return WriteDecision(change, {"was_paused": True})


def _parse_target(request: pb.CompleteRecoveryRequest) -> tuple[BackupTargetRecord, TargetCredentials]:
    target = BackupTargetRecord(
        name="",
        url=parse_url(request.url),
        s3_endpoint=request.s3_endpoint,
        s3_region=request.s3_region,
        ssh_known_hosts=request.ssh_known_hosts,
        ca_pem=request.ca_pem,
    )
    values = {field.name: getattr(request.credentials, field.name) for field in fields(TargetCredentials)}
    credentials = TargetCredentials(**values)
    if problems := validate_target(target, credentials):
        raise InvalidSpec(problems)
    return target, credentials
