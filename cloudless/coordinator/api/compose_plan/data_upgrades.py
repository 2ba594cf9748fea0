"""Handle the requests of `up --upgrade-data`. The leader converts the data, and ApplyWorkload switches to it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from cloudless.coordinator.api.compose_plan.database_changes import DatabaseCheck
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.releases.images import read_image_request
from cloudless.coordinator.api.releases.uploads import select_uploads
from cloudless.coordinator.api.state_access import WriteDecision, deadline_s, serialize_request, with_puts
from cloudless.coordinator.api.volumes.volumes import parse_volume_ref
from cloudless.core.backups.restores import data_upgrades
from cloudless.core.compose.safeguards.database_facts import DatabaseRisk
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.model.storage.data_upgrade import DataUpgrade
from cloudless.core.plan import merge_changes
from cloudless.core.state.cluster_view import View
from cloudless.errors import Conflict
from cloudless.rpc.v1 import database_check_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions


class DataUpgradeHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._context = context
        self._access = context.access

    async def StartDataUpgrades(
        self, request: pb.StartDataUpgradesRequest, context: Any
    ) -> pb.StartDataUpgradesResponse:
        manifests = await read_image_request(self._context.read_manifests, request.manifest, request.pull or "policy")
        current = await self._access.read_view(ReadOptions(), context)
        with_uploads, _ = select_uploads(current, manifests, request.uploads)
        check = DatabaseCheck(self._context, manifests, pb.CheckDatabasesRequest(pull=request.pull), with_uploads)
        upgrades, namespace = _select_upgrades(await check.run(deadline_s(context), _reject)), manifests[0].namespace

        def decide(view: View) -> WriteDecision:
            changes, orders, now_ms = [], {}, self._access.clock.wall_ms()
            for name, upgrade in upgrades.items():
                change, orders[name] = data_upgrades.start_upgrade(
                    view, namespace, name, upgrade, self._access.ids.new(), now_ms
                )
                if change is not None:
                    event = self._access.event("VolumeRestoring", f"volume/{namespace}/{name}", change.reason)
                    changes.append(with_puts(change, event))
            return WriteDecision(merge_changes(*changes) if changes else None, {"orders": orders})

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.StartDataUpgradesResponse(header=self._access.header(written.revision), **written.answer)

    async def ContinueDataUpgrade(
        self, request: pb.ContinueDataUpgradeRequest, context: Any
    ) -> pb.ContinueDataUpgradeResponse:
        namespace, name = parse_volume_ref(request)

        def decide(view: View) -> WriteDecision:
            volume = data_upgrades.get_upgrading(view, namespace, name, request.order)
            upgrade = data_upgrades.get_upgrade(volume)
            answer = {
                "old_major": upgrade.old.label,
                "new_major": upgrade.new.label,
                "rehearsal_s": upgrade.rehearsal_s,
                "is_converted": upgrade.is_converted,
            }
            return WriteDecision(
                data_upgrades.renew_upgrade(volume, self._access.clock.wall_ms(), convert=request.convert), answer
            )

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.ContinueDataUpgradeResponse(header=self._access.header(written.revision), **written.answer)


def _reject(warning: str) -> None:
    raise data_upgrades.explain_unchecked(warning)


def _select_upgrades(risks: Sequence[DatabaseRisk]) -> dict[str, DataUpgrade]:
    for found in risks:
        if found.upgrade is None and found.risk.kind is RiskKind.DATABASE_VERSION and not found.opens_data:
            raise Conflict(found.risk.problem, hint=found.risk.remedy)
    return {found.volume: found.upgrade for found in risks if found.upgrade is not None}
