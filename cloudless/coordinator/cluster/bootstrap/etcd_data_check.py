"""Validate a coordinator's existing etcd data before starting etcd.

The first check is that the data is intact: it has not been flagged as suspect, and it is not an outdated copy. The Raft
log must reach at least the index that this node recorded and the index that any other coordinator has seen
(`core.cluster.membership.stale_member_detection`). The second check is that the cluster has the member's current Raft
address. The member list is always updated before the member starts at a new address.

All other coordinators are queried, but only for a few seconds. If none responds, etcd starts anyway and a warning is
logged. An outdated copy that no coordinator can detect is left to the operator, because the alternative is a cluster
that waits forever.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping

from loguru import logger

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import Marker
from cloudless.adapters.etcd_process.pidfile import find_orphan
from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.adapters.etcd_process.wal import last_index
from cloudless.coordinator.cluster.bootstrap.discovery import PeerDiscovery, describe_failures
from cloudless.coordinator.cluster.bootstrap.raft_address_change import find_relocation
from cloudless.coordinator.cluster.peers.one_shot_rpc import call_once
from cloudless.coordinator.identity.credentials import CoordinatorCredentials
from cloudless.core.cluster.membership.address_change import Relocation
from cloudless.core.cluster.membership.stale_member_detection import MemberProgress, find_outdated
from cloudless.core.cluster.seeds.common_ports import is_moved_address
from cloudless.errors import BootstrapRefused, CloudlessError, NotFound
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.settings import CoordinatorSettings

# How long to wait for the first response, and then for the remaining peers (hosts that are down, obsolete addresses).
FIRST_RESPONSE_TIMEOUT_S = 5.0
REMAINING_RESPONSES_TIMEOUT_S = 2.0
PAUSE_S = 0.25
MOVE_TIMEOUT_S = 5.0


class RestartChecks:
    """Checks that run before an existing etcd member restarts. `say` is called to log what the node is waiting for."""

    def __init__(
        self,
        settings: CoordinatorSettings,
        datadir: DataDir,
        own: CoordinatorCredentials,
        others: PeerDiscovery,
        say: Callable[[str], None],
    ) -> None:
        self._settings = settings
        self._datadir = datadir
        self._own = own
        self._report_wait = say
        self._others = others
        self._log_progress = LogProgress.read(datadir.progress)
        self._alone = False

    async def find_outdated(self, marker: Marker) -> str:
        """Check whether the local etcd data is outdated. Return the reason if it is, or an empty string otherwise.

        The data is rejected if it is outdated or belongs to a cluster that has been replaced.
        """
        if find_orphan(self._datadir.pidfile, str(self._datadir.etcd_dir)):
            # etcd is still running, so its data is not a restored copy. The cluster may still have been rebuilt without
            # this member.
            return _find_replaced(marker, (await self._others.query()).answers.values())
        if self._log_progress.doubt and self._others.has_peers:
            return self._log_progress.doubt
        last_log_index = await asyncio.to_thread(last_index, self._datadir.etcd_dir)
        answers = await self._query_peers()
        replaced = _find_replaced(marker, answers)
        if replaced:
            return replaced
        witnesses = self._reported_progress(answers)
        if self._log_progress.reached is not None:
            witnesses.append((f"{self._settings.node_id} itself", self._log_progress.reached))
        reason = find_outdated(marker.member_id, last_log_index, witnesses)
        if reason and self._alone:
            logger.error(
                "the local etcd data is out of date, and there is no other coordinator to restore it from: {}",
                reason,
            )
            return ""
        return reason

    async def _query_peers(self) -> list[pb.GetFormationResponse]:
        """Query the other coordinators until all have responded or the timeout expires.

        One response is not enough. If several nodes restart together, the first to respond may also have outdated data.
        """
        loop, answers = asyncio.get_running_loop(), dict[str, pb.GetFormationResponse]()
        deadline_s = loop.time() + FIRST_RESPONSE_TIMEOUT_S
        while self._others.has_peers:
            round = await self._others.query()
            self._alone = not (round.unresponsive or round.answers)
            if round.responders.usable and not answers:
                deadline_s = loop.time() + REMAINING_RESPONSES_TIMEOUT_S
            answers.update((address, round.answers[address]) for address in round.responders.usable)
            unresponsive = [address for address in round.unresponsive if address not in answers]
            # Treat an unresolved name like an unresponsive peer, because it may refer to other coordinators.
            unresolved = self._others.unresolved() if not answers else []
            if not (unresponsive or unresolved) or loop.time() > deadline_s:
                break
            self._report_wait(
                f"querying {', '.join((*unresponsive, *unresolved))} to verify that the Raft log of the local etcd "
                "member is up to date"
            )
            await asyncio.sleep(PAUSE_S)
        self._alone = self._alone or not self._others.has_peers
        if not self._alone and not answers:
            logger.warning(
                "cannot verify that this node's etcd data is up to date, because no other coordinator responds"
            )
        return [answer for answer in answers.values() if answer.node_id != self._settings.node_id]

    def _reported_progress(self, answers: Iterable[pb.GetFormationResponse]) -> list[tuple[str, MemberProgress]]:
        """Return the local etcd member's last Raft log index, as reported by each of the other coordinators. Each index
        is paired with the ID of the coordinator that reported it.
        """
        return [
            (answer.node_id, MemberProgress(f"{heard.member_id:x}", heard.raft_index))
            for answer in answers
            for heard in answer.heard
            if heard.node_id == self._settings.node_id
        ]

    async def find_routes(self) -> Mapping[str, str]:
        """Map each etcd member's old Raft address to its new Raft address. The map is empty unless a majority of the
        members has restarted and some addresses have changed.
        """
        marker = Marker.read(self._datadir.marker)
        return (await self._relocation(marker)).routes

    async def _relocation(self, marker: Marker) -> Relocation:
        return find_relocation(self._settings, marker, self._log_progress.members, (await self._others.query()).answers)

    async def announce_address(self, marker: Marker) -> Mapping[str, str]:
        """Register the member's current Raft address with the cluster if the address has changed.

        Wait until a quorum of the other members accepts the change. If instead a majority is reachable in which other
        members have moved too, return the routes to those members. Raises BootstrapRefused if the address belongs to
        another member.

        If the member has only freed its common port, there is a single attempt. A cluster of one or two voters may
        have no quorum without this member, and `membership.port_move` updates the list after the start.
        """
        raft_address = self._settings.raft_address
        if self._log_progress.peer_url in ("", self._own.etcd_url(raft_address)):
            return {}
        logger.info(
            "the Raft address of this member is changing from {} to {}", self._log_progress.peer_url, raft_address
        )
        request = pb.UpdateMemberRequest(coordinator_id=self._settings.node_id, raft_address=raft_address)
        while True:
            round, refusals = await self._others.query(), dict[str, str]()
            for address in round.members:
                try:
                    await call_once(
                        self._own.dialler, address, lambda stub: stub.UpdateMember(request, timeout=MOVE_TIMEOUT_S)
                    )
                    return {}
                except BootstrapRefused:
                    raise
                except NotFound:
                    return {}  # the member has been removed, which etcd reports at startup
                except CloudlessError as error:
                    refusals[address] = error.message
            if is_moved_address(self._log_progress.peer_url, self._own.etcd_url(raft_address)):
                return {}
            if routes := (await self._relocation(marker)).routes:
                return routes
            failures = describe_failures(round, refusals, self._others.unresolved())
            self._report_wait(
                f"waiting for quorum to change this etcd member's address from {self._log_progress.peer_url} to "
                f"{raft_address} ({failures}). To help restore quorum, temporarily start this coordinator with its "
                "old address"
            )
            await asyncio.sleep(PAUSE_S)


def _find_replaced(marker: Marker, answers: Iterable[pb.GetFormationResponse]) -> str:
    """Return an error message if another coordinator reports that a new etcd cluster has replaced this member's
    cluster. Otherwise, return an empty string.
    """
    for answer in answers:
        if marker.cluster_id and marker.cluster_id in answer.supersedes:
            return (
                f"coordinator {answer.node_id} reports that etcd cluster {marker.cluster_id} was replaced by a new "
                "cluster that does not include this coordinator"
            )
    return ""
