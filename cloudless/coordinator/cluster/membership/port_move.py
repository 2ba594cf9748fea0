"""Move this coordinator to the uncommon ports after an admin has freed the common ports.

A voter first repeats the connectivity test with the other voters, because its turn may come long after the admin's
test. It then writes a marker file, which changes its settings (`settings.apply_port_marker`), and restarts itself.
The marker is the only local state, so a crash before it changes nothing, and a crash after it completes the move.

The etcd member list may still contain the old peer port after the restart. Raft works in the meantime, because the
member's own outgoing connections carry messages in both directions. `PortMover` then corrects the list.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable, Mapping
from typing import Any

from loguru import logger

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.host.durable_files import write_durably
from cloudless.adapters.seeds.port_trial import PROBE_TIMEOUT_S, TrialListeners, probe_trial_listeners
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.peers.one_shot_rpc import call_once
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core.cluster.membership.port_move import find_wait_reason
from cloudless.core.cluster.seeds.addresses import is_ip, join_address, split_address
from cloudless.core.cluster.seeds.common_ports import ADDRESS_GROUPS, has_common_port, is_moved_address
from cloudless.errors import CloudlessError, Conflict, HostNotReady, Unavailable
from cloudless.ports import Clock
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1 import common_pb2
from cloudless.settings import PORT_MARKER, CoordinatorSettings, find_port_changes

POLL_PERIOD_S = 1.0
TEST_TIMEOUT_S = PROBE_TIMEOUT_S + 3.0
_MARKER_TEXT = "While this file exists, the coordinator replaces the ports 8080, 8081, 9090 and 3000 with 7380-7383.\n"


class PortsChanged(Unavailable):
    """The coordinator must restart itself to listen on its new ports. etcd keeps running in the meantime."""

    code = "ports-changed"

    def __init__(self) -> None:
        super().__init__("this coordinator is restarting to free the common ports")


class LocalPorts:
    """Tests and selects the new ports of this coordinator. It also works before the etcd member is a voter."""

    def __init__(self, settings: CoordinatorSettings) -> None:
        self.settings = settings
        self._changes = find_port_changes(settings)
        self._trial = TrialListeners()

    @property
    def can_move(self) -> bool:
        return bool(self._changes)

    async def OpenTrialPorts(self, request: pb.OpenTrialPortsRequest, context: Any) -> pb.OpenTrialPortsResponse:
        for listen_name, *advertised_names in ADDRESS_GROUPS:
            addresses = [getattr(self.settings, name) for name in (listen_name, *advertised_names)]
            if listen_name not in self._changes and any(map(has_common_port, addresses)):
                raise Conflict(
                    f"it listens on {addresses[0]} but advertises {addresses[-1]}, so you must change both settings "
                    "and the port forwarding yourself"
                )
        await self._trial.open(self._list_listen_addresses())
        return pb.OpenTrialPortsResponse(
            api_address=self._changes.get("advertise_address", ""), raft_address=self._changes.get("raft_address", "")
        )

    async def ProbeTrialPorts(
        self, request: common_pb2.ProbeTrialPortsRequest, context: Any
    ) -> common_pb2.ProbeTrialPortsResponse:
        return common_pb2.ProbeTrialPortsResponse(errors=await probe_trial_listeners(request.addresses))

    async def require_reachable(self, dialer: Dialer, voters: Mapping[str, str]) -> None:
        """Raise a CloudlessError unless all `voters`, given by name and API address, can reach the new ports."""
        addresses = [self._changes[name] for name in ("advertise_address", "raft_address") if name in self._changes]
        request = common_pb2.ProbeTrialPortsRequest(addresses=addresses)
        await self._trial.open(self._list_listen_addresses())
        try:
            for name, voter_address in sorted(voters.items()):
                response = await call_once(
                    dialer, voter_address, lambda stub: stub.ProbeTrialPorts(request, timeout=TEST_TIMEOUT_S)
                )
                if response.errors:
                    failures = ", ".join(f"{address} ({error})" for address, error in sorted(response.errors.items()))
                    raise Conflict(f"coordinator {name} cannot connect to {failures}; check the firewall of this host")
        finally:
            self._trial.close()

    async def select_new_ports(self) -> None:
        """Make every later start use the new ports. Raises Conflict if a port is taken, or HostNotReady."""
        await self._trial.open(self._list_listen_addresses())
        self._trial.close()
        path = self.settings.data_dir / PORT_MARKER
        try:
            await asyncio.to_thread(write_durably, path, _MARKER_TEXT)
        except OSError as error:
            if not os.path.exists(path):
                raise HostNotReady(f"cannot write {path}: {error.strerror}") from error

    async def follow_cluster(self, responses: Iterable[pb.GetFormationResponse], moved_min: int = 1) -> None:
        """Select the new ports and raise PortsChanged if `moved_min` other coordinators have freed the common ports.

        This is for a coordinator that does not contribute to the quorum. A working voter uses `PortMover` instead.
        """
        moved = {
            response.node_id
            for response in responses
            if response.common_ports_freed and not has_common_port(response.raft_address)
        }
        if self.can_move and len(moved) >= moved_min:
            await self.select_new_ports()
            raise PortsChanged

    def _list_listen_addresses(self) -> list[str]:
        listeners = {name: split_address(self._changes[name]) for name, *_ in ADDRESS_GROUPS if name in self._changes}
        return [
            join_address("0.0.0.0" if name == "raft_bind_address" and not is_ip(host) else host, port)  # as etcd does
            for name, (host, port) in listeners.items()
        ]


class PortMover:
    """Moves a voter to its new ports when it is its turn."""

    def __init__(self, ports: LocalPorts, replica: Replica, members: Members, dialer: Dialer, clock: Clock) -> None:
        self._ports = ports
        self._own_id = ports.settings.node_id
        self._replica = replica
        self._members = members
        self._dialer = dialer
        self._clock = clock
        self._logged_reason = ""

    async def wait_for_restart(self) -> None:
        """Return when the new ports have been selected and the coordinator must restart."""
        while True:
            try:
                await self._update_peer_url()
                if self._is_turn():
                    await self._clock.sleep(POLL_PERIOD_S)  # let agents reconnect to the previous coordinator
                    await self._ports.require_reachable(self._dialer, self._map_other_voters())
                    if self._is_turn():
                        return await self._ports.select_new_ports()
            except CloudlessError as error:
                self._log_wait(error.message)
            await self._clock.sleep(POLL_PERIOD_S)

    def _is_turn(self) -> bool:
        machine = self._replica.machine
        if not (self._ports.can_move and machine.cluster and machine.cluster.common_ports_freed):
            return False
        if reason := find_wait_reason(self._own_id, self._members.views(), machine.coordinators):
            self._log_wait(reason)
        return not reason

    def _map_other_voters(self) -> dict[str, str]:
        """Return the API address of each other voter. Raises Unavailable if a voter has stopped."""
        records = self._replica.machine.coordinators
        names = {member.name for member in self._members.views() if not member.learner} - {self._own_id}
        if missing := sorted(names - records.keys()):
            raise Unavailable(f"coordinator {missing[0]} is not healthy")
        return {name: records[name].api_address for name in names}

    async def _update_peer_url(self) -> None:
        address = self._ports.settings.raft_address
        urls = (url for member in self._members.list if member.name == self._own_id for url in member.peer_urls)
        if any(is_moved_address(url.partition("://")[2], address) for url in urls):
            await self._members.move(self._own_id, address)

    def _log_wait(self, reason: str) -> None:
        if reason != self._logged_reason:
            self._logged_reason = reason
            logger.info("waiting to free the common ports: {}", reason)
