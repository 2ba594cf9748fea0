"""Start the local etcd member and wait until it becomes a voter.

The procedure is the same for a bootstrapped, joining or restarting member: start etcd, log what it is waiting for, and
record in the marker file that it is a voter. If all members changed their addresses at the same time, a relay first
connects them to each other (`raft_address_change`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from loguru import logger

from cloudless import __version__
from cloudless.adapters.etcd.admin_client import EtcdAdmin, MemberStatus
from cloudless.adapters.etcd.store import EtcdStore
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.disk_reserve import is_full
from cloudless.adapters.etcd_process.membership_marker import Marker, MarkerState
from cloudless.adapters.etcd_process.peer_relay import Relay
from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.adapters.etcd_process.supervisor import MemberSupervisor, Phase
from cloudless.adapters.host.system_stats import inspect_machine
from cloudless.coordinator.cluster.bootstrap.discovery import DiscoveryRound, PeerDiscovery
from cloudless.coordinator.cluster.bootstrap.etcd_data_check import RestartChecks
from cloudless.coordinator.cluster.bootstrap.process_tuning import etcd_memory_limit, raise_etcd_priority
from cloudless.coordinator.cluster.bootstrap.raft_address_change import update_member_addresses
from cloudless.coordinator.cluster.bootstrap.rejoin_policy import query_promotion_blocker
from cloudless.coordinator.cluster.membership.feature_level import StartupLevelCheck
from cloudless.coordinator.cluster.membership.port_move import LocalPorts, PortsChanged
from cloudless.coordinator.cluster.peers.one_shot_rpc import query_bootstrap_status
from cloudless.coordinator.identity.credentials import CoordinatorCredentials
from cloudless.core.cluster.seeds.addresses import is_ip, join_address, split_address
from cloudless.errors import (
    CloudlessError,
    Conflict,
    DataLost,
    HostNotReady,
    MemberFailed,
    MemberRemoved,
    PortInUse,
    StoreTimeout,
)
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.etcd.flags import MemberConfig, gateway_url
from cloudless.etcd.timing_profiles import PROFILES
from cloudless.rpc.v1.cluster_pb2 import GetFormationResponse
from cloudless.settings import CoordinatorSettings

WAIT_LOG_INTERVAL_S = 10.0
VOTER_PAUSE_S = 0.1
VOTER_PAUSE_MAX_S = 0.5
"""Maximum polling interval. A learner may remain on standby for a long time."""
WAIT_REASON_POLL_S = 5.0


@dataclass(slots=True)
class WaitLogger:
    """Logs the reason why startup is waiting whenever the reason changes, and repeats it periodically."""

    last_reason: str = ""
    last_logged_s: float = 0.0

    def log(self, reason: str) -> None:
        now_s = asyncio.get_running_loop().time()
        if reason != self.last_reason or now_s - self.last_logged_s > WAIT_LOG_INTERVAL_S:
            logger.info("cluster formation: {}", reason)
            self.last_reason = reason
            self.last_logged_s = now_s


class MemberStarter:
    """Starts the local etcd member and waits until it is a voter. `supervisor` is None until the first start."""

    def __init__(
        self,
        settings: CoordinatorSettings,
        datadir: DataDir,
        binary: EtcdBinary,
        own: CoordinatorCredentials,
        others: PeerDiscovery,
        ports: LocalPorts,
    ) -> None:
        self._settings = settings
        self._datadir = datadir
        self._binary = binary
        self._own = own
        self._others = others
        self._ports = ports
        self.waiting = WaitLogger()
        self.restart_checks = RestartChecks(settings, datadir, own, others, self.waiting.log)
        self.config = build_config(settings, datadir, own)
        self.admin = EtcdAdmin(gateway_url(self.config, binary.version), own.etcd.own if own.etcd else None)
        self.supervisor: MemberSupervisor | None = None
        self.status: MemberStatus | None = None
        self.cluster_id = ""
        self._relay: Relay | None = None

    async def start(self, config: MemberConfig) -> None:
        """Start the local etcd process under a supervisor. Raises StartupError."""
        self._own.needs_etcd_restart = False
        self.supervisor = MemberSupervisor(
            self._binary,
            config,
            self._datadir,
            log=_SupervisorLog(),
            environment=self._relay_environment(),
            memory_limit_bytes=etcd_memory_limit(inspect_machine()),
            on_started=raise_etcd_priority if self._settings.raise_priority else None,
        )
        await self.supervisor.start()

    async def follow_cluster_ports(self, round: DiscoveryRound) -> None:
        """Raise PortsChanged if this coordinator has no vote yet and its cluster has freed the common ports."""
        try:
            await self._ports.follow_cluster(round.answers[address] for address in round.members)
        except Conflict as error:
            raise PortInUse(f"the cluster has freed the common ports, but this coordinator {error.message}") from error

    async def move_if_left_behind(self, moved_min: int) -> None:
        """Raise PortsChanged if `moved_min` other voters have freed the common ports while this one was down."""
        if self._ports.can_move:
            round = await self._others.query()
            with suppress(Conflict, HostNotReady):  # `PortMover` retries and logs the reason
                await self._ports.follow_cluster((round.answers[address] for address in round.members), moved_min)

    def _relay_environment(self) -> dict[str, str]:
        return self._relay.environment() if self._relay else {}

    async def open_relay(self, routes: Mapping[str, str]) -> None:
        changes = ", ".join(f"{old} is now {new}" for old, new in sorted(routes.items()))
        logger.warning(
            "starting a temporary Raft relay, because a majority of etcd members restarted and peer addresses "
            "changed: {}",
            changes,
        )
        self._relay = Relay(routes)
        await self._relay.start()

    async def _store_new_addresses(self) -> None:
        """Update the member addresses in etcd, and then stop relaying Raft traffic from the old addresses. The relay
        provides the quorum that this write needs.
        """
        assert self.supervisor is not None
        assert self._relay is not None
        status = await self.admin.status()
        await update_member_addresses(self.admin, status.member_id, self.config.peer_advertise_url, self._relay.routes)
        logger.info("updated the peer addresses in the etcd member list")
        await self.supervisor.restart(environment={})
        await self._relay.close()
        self._relay = None
        await self._wait_until_ready()

    async def await_voter(self) -> None:
        """Wait until the local etcd member becomes a voter. Then record in the data directory's marker file that
        bootstrapping is complete. Raises VersionRefused.
        """
        assert self.supervisor is not None
        supervising = asyncio.create_task(self.supervisor.run(), name="member-supervision-while-forming")
        try:
            await self._wait_until_ready()
            if self._relay is not None:
                await self._store_new_addresses()
            status = await self._poll_until_voting()
            await self._check_version()
        finally:
            supervising.cancel()
            await asyncio.wait([supervising])
        marker = Marker.read(self._datadir.marker)
        self._check_cluster(marker, status.cluster_id)
        self.cluster_id = f"{status.cluster_id:x}"
        updated = replace(
            marker,
            state=MarkerState.BOOTSTRAPPED,
            node_id=self._settings.node_id,
            member_id=f"{status.member_id:x}",
            cluster_id=self.cluster_id,
        )
        if updated != marker:  # An ordinary restart writes nothing, so it works on a full disk.
            updated.write(self._datadir.marker)
        # Save the address now, because the node may be stopped and moved before the first periodic progress update.
        progress = LogProgress.read(self._datadir.progress)
        if progress.peer_url != self.config.peer_advertise_url:
            replace(progress, peer_url=self.config.peer_advertise_url).write(self._datadir.progress)
        logger.info("member {:x} is a voter in cluster {:x}", status.member_id, status.cluster_id)

    async def _poll_until_voting(self) -> MemberStatus:
        assert self.supervisor is not None
        pause_s, last_query_s, reason = VOTER_PAUSE_S, asyncio.get_running_loop().time(), ""
        while True:
            try:
                status = self.status = await self.admin.status()
                if not status.is_learner and status.leader_id:
                    return status
                if status.is_learner and asyncio.get_running_loop().time() - last_query_s > WAIT_REASON_POLL_S:
                    reason = (
                        await query_promotion_blocker(
                            self._own.dialler, await self._others.addresses(), self._settings.node_id
                        )
                        or reason
                    )
                    last_query_s = asyncio.get_running_loop().time()
                    if self._ports.can_move:
                        await self.follow_cluster_ports(await self._others.query())
                learner_status = f"this etcd member is a learner: {reason or 'waiting for promotion to voting member'}"
                self.waiting.log(learner_status if status.is_learner else "waiting for an etcd leader")
            except PortsChanged:
                raise
            except CloudlessError as error:
                self.waiting.log(f"waiting for etcd: {error.message}")
            self._check_not_removed()
            await self._load_new_authorities()
            await asyncio.sleep(pause_s)
            pause_s = min(pause_s * 1.1, VOTER_PAUSE_MAX_S)

    async def _load_new_authorities(self) -> None:
        """Restart etcd if its CAs have changed. The member is not part of a quorum yet, so it need not take turns."""
        assert self.supervisor is not None
        if self._own.needs_etcd_restart:
            self._own.needs_etcd_restart = False
            logger.info("restarting etcd so that it trusts the new certificate authority")
            await self.supervisor.restart()

    def _check_not_removed(self) -> None:
        assert self.supervisor is not None
        if self.supervisor.state.phase is Phase.REMOVED:
            raise MemberRemoved(f"the etcd member of {self._settings.node_id} was removed from the cluster")

    async def _check_version(self) -> None:
        def say(reason: str) -> None:
            self._check_not_removed()
            self.waiting.log(reason)

        store = EtcdStore(self._settings.etcd_client_address, self._own.etcd_client)
        try:
            await StartupLevelCheck(store, self.admin, self._settings.node_id, self._query_peers, say).run(__version__)
        finally:
            await store.close()

    async def _query_peers(self, spare_addresses: Sequence[str]) -> list[GetFormationResponse]:
        round = await self._others.query()
        spares = await query_bootstrap_status(self._own.dialler, spare_addresses)
        return [*spares.values(), *(round.answers[address] for address in round.responders.usable)]

    async def _wait_until_ready(self) -> None:
        assert self.supervisor is not None
        while True:
            try:
                return await self.supervisor.wait_ready(5.0)
            except StoreTimeout:
                self.waiting.log("etcd is running and waiting for a quorum of its peers")
                # A workload may intercept the old peer port, so that this member cannot receive a Raft snapshot. A
                # single moved voter is not enough, because it could not update the member list without this member.
                await self.move_if_left_behind(moved_min=2)
                await self._load_new_authorities()
                if self._relay is None and (routes := await self.restart_checks.find_routes()):
                    await self.open_relay(routes)
                    await self.supervisor.restart(environment=self._relay_environment())
            except MemberFailed as error:
                if not self._datadir.has_wal():
                    raise
                if is_full(self._datadir):
                    hint = f"free 200 MB on the disk that contains {self._datadir.path}, but never delete files there"
                    raise MemberFailed(error.message, hint=hint) from error
                raise MemberFailed(
                    error.message,
                    hint=f"if the etcd data is corrupt, empty the directory {self._datadir.etcd_dir} and "
                    "restart the coordinator to rejoin as a new etcd member. This works only if the "
                    "other members have a quorum",
                ) from error

    def _check_cluster(self, marker: Marker, cluster_id: int) -> None:
        if marker.cluster_id and marker.cluster_id != f"{cluster_id:x}":
            raise DataLost(
                f"{self._datadir.etcd_dir} contains data of cluster {cluster_id:x}, but cluster {marker.cluster_id} "
                "was expected",
                hint="restore the original etcd data of this coordinator, or empty the data directory and "
                "rejoin the cluster",
            )


def build_config(settings: CoordinatorSettings, datadir: DataDir, own: CoordinatorCredentials) -> MemberConfig:
    """Build the base configuration of the local etcd member. The same base is used to bootstrap, join and restart."""
    profile = PROFILES[settings.profile]
    listen_host, listen_port = split_address(settings.raft_bind_address)
    return MemberConfig(
        name=settings.node_id,
        data_dir=str(datadir.etcd_dir),
        peer_listen_url=own.etcd_url(join_address(_listen_ip(listen_host), listen_port)),
        peer_advertise_url=own.etcd_url(settings.raft_address),
        client_url=own.etcd_url(settings.etcd_client_address),
        initial_cluster=(),
        initial_cluster_state="existing",
        cluster_token="cloudless",
        heartbeat_ms=profile.heartbeat_ms,
        election_ms=profile.election_ms,
        quota_bytes=settings.etcd_quota_mb << 20,
        client_tls=own.etcd.client if own.etcd else None,
        peer_tls=own.etcd.peer if own.etcd else None,
    )


class _SupervisorLog:
    """Forwards the etcd supervisor's log messages to the coordinator's log."""

    def info(self, message: str, /) -> None:
        logger.info("etcd: {}", message)

    def warning(self, message: str, /) -> None:
        logger.warning("etcd: {}", message)


def _listen_ip(host: str) -> str:
    """Return the IP address on which etcd listens. This is `host` if it is an IP address, and otherwise 0.0.0.0,
    because etcd cannot listen on a host name.
    """
    return host if is_ip(host) else "0.0.0.0"
