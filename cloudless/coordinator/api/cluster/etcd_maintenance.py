"""MaintenanceService handlers that free up space in etcd and run maintenance on etcd members."""

from __future__ import annotations

from typing import Any

import grpc.aio

from cloudless.adapters.etcd.admin_client import EtcdAdmin
from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.error_status import from_rpc_error
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.cluster.etcd_maintenance.compaction import EtcdMaintenance
from cloudless.coordinator.cluster.etcd_maintenance.quota import QuotaMonitor
from cloudless.core.cluster.etcd_maintenance.free_space import FREE_SPACE_HINT
from cloudless.errors import FieldViolation, InvalidSpec, Unavailable
from cloudless.rpc.v1 import maintenance_pb2 as pb
from cloudless.rpc.v1.maintenance_pb2_grpc import MaintenanceServiceStub

FREE_SPACE_TIMEOUT_S = 300.0


class EtcdMaintenanceHandlers:
    """Handle the MaintenanceService RPCs on a coordinator whose etcd member is a voter.

    InspectCoordinator is handled elsewhere, because it must also work before the member becomes a voter.
    """

    def __init__(
        self, access: StateAccess, maintenance: EtcdMaintenance, admin: EtcdAdmin, quota: QuotaMonitor, dialler: Dialer
    ) -> None:
        self._access = access
        self._maintenance = maintenance
        self._admin = admin
        self._quota = quota
        self._dialler = dialler

    async def DefragmentMember(self, request: object, context: Any) -> pb.DefragmentMemberResponse:
        return await self._maintenance.defragment_own()

    async def MoveRaftLeader(self, request: pb.MoveRaftLeaderRequest, context: Any) -> pb.MoveRaftLeaderResponse:
        if not request.to_member_id:
            raise InvalidSpec([FieldViolation("to_member_id", "is required")])
        await self._admin.move_leader(request.to_member_id)
        return pb.MoveRaftLeaderResponse()

    async def MakeRoom(self, request: pb.MakeRoomRequest, context: Any) -> pb.MakeRoomResponse:
        """Free up space in the cluster store. The request is forwarded to the leader, or handled locally if no leader
        responds.

        The fallback is needed because a leader cannot be elected while the store is full.
        """
        machine, own_id = self._access.replica.machine, self._access.own_id
        queue = machine.candidates()
        leader_id = queue[0].record.coordinator_id if queue else ""
        leader = machine.coordinators.get(leader_id)
        if leader is not None and leader_id != own_id:
            try:
                return await self._forward(leader.api_address, request)
            except Unavailable:
                pass
        steps, shortage = await self._maintenance.reclaim_space(request.dry_run)
        return pb.MakeRoomResponse(
            coordinator_id=own_id, steps=steps, short_of=shortage or self._describe_remaining_shortage()
        )

    def _describe_remaining_shortage(self) -> str:
        """Explain why etcd still has too little space for user writes after a cleanup. Return "" if the store accepts
        writes again.
        """
        shortage = self._quota.shortage
        return shortage and f"{shortage}: {FREE_SPACE_HINT}"

    async def _forward(self, address: str, request: pb.MakeRoomRequest) -> pb.MakeRoomResponse:
        channel = self._dialler.open(address)
        try:
            stub: Any = MaintenanceServiceStub(channel)  # type: ignore[no-untyped-call]
            response: pb.MakeRoomResponse = await stub.MakeRoom(request, timeout=FREE_SPACE_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            raise from_rpc_error(error) from error
        finally:
            await channel.close()
        return response
