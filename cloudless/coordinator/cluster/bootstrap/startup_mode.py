"""Choose how the local etcd member starts: bootstrap a new cluster, join a cluster, or restart from existing data.

::

    local data         setting           action
    ─────────────────  ────────────────  ──────────────────────────────────────────────────────────────────────
    PRESENT            –                 start etcd, which reconnects to its peers (but see `etcd_data_check`)
    FORMING, WAL       –                 same as PRESENT, to complete the interrupted start
    PRESENT, outdated  other members     same as LOST; the outdated data is archived and never used
    FORMING, old port  –                 a learner that has freed the common ports joins as a new member
    FRESH              bootstrap         join an existing cluster if one is found; bootstrap alone once no peer
                                         could still report a cluster (core.cluster.membership.bootstrap)
    FRESH              bootstrap-expect  query all initial members, then bootstrap together or join
                                         (core.cluster.membership.bootstrap, or dns_bootstrap for a DNS name)
    FRESH              join addresses    call JoinRaftCluster on any member → learner → promoted by the leader
    LOST               join addresses    join as a new member that replaces the lost member
    LEFT, removed      rejoin            join as a new member; the old data is archived
    LEFT, removed      –                 refuse to start, and explain how to join again (`rejoin_policy`)
    FOREIGN            –                 refuse to start

A marker file outside etcd's directory is written before etcd first starts (FORMING) and when the member becomes a
voter (BOOTSTRAPPED). It distinguishes a directory that lost its data from a new directory. The coordinator never
guesses: if the other coordinators are unreachable, it keeps waiting and logs which ones it is waiting for.
"""

from __future__ import annotations

import asyncio
import random
import secrets
from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from loguru import logger

from cloudless import __version__
from cloudless.adapters.etcd.admin_client import EtcdAdmin
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.initial_members import read_initial_members, write_initial_members
from cloudless.adapters.etcd_process.membership_marker import DataState, Marker, MarkerState, classify_data
from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.adapters.etcd_process.supervisor import MemberSupervisor
from cloudless.adapters.host.disk_stats import FsyncTimes
from cloudless.coordinator.cluster.bootstrap.cluster_join import ClusterJoiner
from cloudless.coordinator.cluster.bootstrap.discovery import PeerDiscovery
from cloudless.coordinator.cluster.bootstrap.disk_latency_probe import probe_disk
from cloudless.coordinator.cluster.bootstrap.etcd_member_startup import MemberStarter
from cloudless.coordinator.cluster.bootstrap.rejoin_policy import check_rejoin
from cloudless.coordinator.cluster.membership.port_move import LocalPorts
from cloudless.coordinator.cluster.peers.one_shot_rpc import query_bootstrap_status
from cloudless.coordinator.cluster.peers.raft_progress import ProgressTable
from cloudless.coordinator.identity.credentials import CoordinatorCredentials
from cloudless.core.cluster.membership.bootstrap import (
    BootstrapAction,
    BootstrapDecision,
    BootstrapStanding,
    InitialMember,
    decide_bootstrap,
    find_bootstrap_blocker,
)
from cloudless.core.cluster.membership.dns_bootstrap import DnsMember, decide_dns_bootstrap
from cloudless.core.cluster.seeds.common_ports import is_moved_address
from cloudless.errors import BootstrapRefused, MemberFailed, MemberRemoved
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.settings import CoordinatorSettings

JOIN_TRIES_MAX = 5
"""Maximum number of join attempts if etcd fails to start with the member list that the cluster returned."""
RETRY_PAUSE_S = 0.25
RETRY_PAUSE_MAX_S = 2.0
# Poll often, or the other initial members finish first and this member must use the slower join procedure.
BOOTSTRAP_PAUSE_MAX_S = 0.4

_STANDINGS = {
    DataState.FRESH: BootstrapStanding.FRESH,
    DataState.FORMING: BootstrapStanding.FORMING,
    DataState.PRESENT: BootstrapStanding.MEMBER,
    DataState.FOREIGN: BootstrapStanding.MEMBER,
    DataState.LOST: BootstrapStanding.LOST,
    DataState.LEFT: BootstrapStanding.FRESH,
}


class Formation:
    """Bootstraps, joins or restarts the local etcd member. `standing` reports its status to the other coordinators."""

    def __init__(
        self,
        settings: CoordinatorSettings,
        datadir: DataDir,
        binary: EtcdBinary,
        own: CoordinatorCredentials,
        ports: LocalPorts,
    ) -> None:
        self._settings = settings
        self.datadir = datadir
        self._binary = binary
        self._own = own
        self.binary = binary
        self._token = ""
        self._others = PeerDiscovery(settings, datadir, partial(query_bootstrap_status, own.dialler))
        self.list_peers = self._others.addresses
        self.member = MemberStarter(settings, datadir, binary, own, self._others, ports)
        self._join = ClusterJoiner(settings, datadir, str(binary.version), own, self._others, self.member)
        self._initial_members = (
            read_initial_members(datadir.initial_members)
            if self._others.dynamic
            else tuple(sorted(settings.join_addresses))
        )
        self.progress = ProgressTable(LogProgress.read(datadir.progress).heard)
        self.done = False
        self.disk_speed: FsyncTimes | None = None

    @property
    def waiting_for(self) -> str:
        """The most recently logged reason why startup is blocked, or an empty string if none has been logged."""
        return self.member.waiting.last_reason

    @property
    def supervisor(self) -> MemberSupervisor | None:
        return self.member.supervisor

    @property
    def admin(self) -> EtcdAdmin:
        return self.member.admin

    # --- status for other coordinators ---

    def standing(self) -> pb.GetFormationResponse:
        """Build the response that reports this node's bootstrap status to other coordinators."""
        standing = BootstrapStanding.MEMBER if self.done else _STANDINGS[classify_data(self.datadir)]
        if self._join.gives_up_data and standing is not BootstrapStanding.FRESH:
            standing = BootstrapStanding.LOST
        status = None if self.done else self.member.status  # the status is not updated after startup
        marker = Marker.read(self.datadir.marker)
        return pb.GetFormationResponse(
            node_id=self._settings.node_id,
            raft_address=self._settings.raft_address,
            phase=standing.value,
            version=__version__,
            founders=self._initial_members if self._settings.bootstrap_expect else (),
            founders_expected=self._settings.bootstrap_expect if self._others.dynamic else 0,
            cluster_token=self._token,
            instance_id=self._others.instance_id,
            etcd_cluster_id=marker.cluster_id or self.member.cluster_id,
            heard=[
                pb.HeardMember(node_id=node_id, member_id=int(progress.member_id, 16), raft_index=progress.raft_index)
                for node_id, progress in sorted(self.progress.reached.items())
            ],
            supersedes=marker.supersedes,
            member_id=int(marker.member_id or "0", 16)
            if self.datadir.has_wal() and not self._join.gives_up_data
            else 0,
            raft_index=status.raft_applied_index if status else 0,
            serves=self.done,
        )

    # --- startup ---

    async def form(self) -> MemberSupervisor:
        """Start the local etcd member, wait until it is a voter, and return its supervisor.

        There is no timeout. Raises StartupError.
        """
        self.disk_speed = await probe_disk(self.datadir.path, self._settings.profile)
        enter, tries = self._start_member(), 1
        while True:
            try:
                await enter
                await self.member.await_voter()
                break
            except MemberRemoved:
                await check_rejoin(self._settings, Marker.read(self.datadir.marker), self._others)
                enter = self._join.rejoin("removed")
            except MemberFailed as error:
                if not self._failed_before_first_log_write() or tries >= JOIN_TRIES_MAX:
                    raise
                tries += 1
                logger.warning(
                    "etcd failed to start as a new member ({}), possibly because the member was removed; requesting "
                    "to join again (attempt {} of {})",
                    error.message.splitlines()[0],
                    tries,
                    JOIN_TRIES_MAX,
                )
                await asyncio.sleep(RETRY_PAUSE_MAX_S)
                enter = self._join.rejoin("refused")
        self.done = True
        assert self.supervisor is not None
        return self.supervisor

    def _failed_before_first_log_write(self) -> bool:
        """Return whether a newly added etcd member exited before it wrote its first Raft log entry.

        At startup, etcd compares its configured member list with the actual list and exits if they differ. This happens
        if the local member was removed, or another member was added, after the join response. A new join request
        returns the current list.
        """
        marker = Marker.read(self.datadir.marker)
        return marker.state is MarkerState.FORMING and bool(marker.member_id) and not self.datadir.has_wal()

    async def _start_member(self) -> None:
        state = classify_data(self.datadir)
        marker = Marker.read(self.datadir.marker)
        self.member.cluster_id = marker.cluster_id
        if state is DataState.FOREIGN:
            raise BootstrapRefused(
                f"{self.datadir.etcd_dir} contains the data of an etcd member that this coordinator did not create",
                hint="set CLOUDLESS_DATA_DIR to an empty directory, or restore the member.json file that "
                "belongs to this data",
            )
        if state is DataState.PRESENT or (state is DataState.FORMING and self.datadir.has_wal()):
            await self._restart_existing_member(marker)
        elif state is DataState.LOST:
            logger.warning("the local etcd data is missing; joining as a new member to replace the lost member")
            await self._join.run()
        elif state is DataState.LEFT:
            await check_rejoin(self._settings, marker, self._others)
            await self._join.rejoin("left")
        else:
            await self._form_fresh()

    def archive_departed_member(self, cluster_id: str) -> None:
        """Archive the local etcd data after this coordinator has left the cluster. This prevents the old etcd member
        from being restarted by mistake.
        """
        marker = Marker.read(self.datadir.marker)
        replace(marker, state=MarkerState.LEFT, cluster_id=marker.cluster_id or cluster_id).write(self.datadir.marker)
        if self.datadir.etcd_dir.exists():
            self._join.archive_data("left")

    async def _restart_existing_member(self, marker: Marker) -> None:
        joined_url = dict(marker.initial_cluster).get(self._settings.node_id, "")
        is_learner = marker.state is MarkerState.FORMING and bool(marker.member_id)
        if is_learner and is_moved_address(joined_url, self.member.config.peer_advertise_url):
            # Some etcd versions cannot change the address of a learner.
            logger.info("joining as a new member, because the etcd peer port of this learner has changed")
            return await self._join.replace_outdated()
        outdated = await self.member.restart_checks.find_outdated(marker)
        if outdated:
            logger.error(
                "the local etcd data is outdated: {}; it will be archived after this coordinator rejoins the cluster",
                outdated,
            )
            return await self._join.replace_outdated()
        routes = await self.member.restart_checks.announce_address(marker)
        if routes:
            await self.member.open_relay(routes)
        await self.member.start(replace(self.member.config, initial_cluster=marker.initial_cluster))

    async def _form_fresh(self) -> None:
        if self._settings.bootstrap:
            await self._bootstrap_alone()
        elif self._settings.bootstrap_expect:
            await (self._bootstrap_by_name() if self._others.dynamic else self._bootstrap_together())
        elif self._settings.join_addresses:
            await self._join.run()
        else:
            raise BootstrapRefused(
                "this coordinator has no data and is not configured to bootstrap or join a cluster",
                hint="set CLOUDLESS_BOOTSTRAP=true on the first coordinator and CLOUDLESS_RAFT_JOIN_ADDR on "
                "the others, or set CLOUDLESS_BOOTSTRAP_EXPECT=3 with the same three addresses on all "
                "coordinators",
            )

    async def _bootstrap_alone(self) -> None:
        pause_s = RETRY_PAUSE_S
        while True:
            round = await self._others.query_single_cluster()
            if round.members:
                logger.info("a cluster already exists; joining it instead of bootstrapping a second one")
                return await self._join.run()
            standings = {address: BootstrapStanding(answer.phase) for address, answer in round.answers.items()}
            unresponsive = [*round.unresponsive, *self._others.unresolved()]
            blocker = find_bootstrap_blocker(
                standings, unresponsive, round.responders.own, self._others.saved_addresses()
            )
            if not blocker:
                break
            self.member.waiting.log(f"waiting to bootstrap a new cluster: {blocker}")
            await asyncio.sleep(random.uniform(pause_s / 2, pause_s))
            pause_s = min(pause_s * 1.3, RETRY_PAUSE_MAX_S)
        members = ((self._settings.node_id, self.member.config.peer_advertise_url),)
        # Use a new token each time. etcd derives its IDs from the token, so a node that loses its disk and bootstraps
        # again is never mistaken for its former member.
        await self._start_new_cluster(
            BootstrapDecision(BootstrapAction.FOUND, members, f"cloudless-{secrets.token_hex(8)}")
        )

    async def _bootstrap_together(self) -> None:
        expected = self._settings.join_addresses
        pause_s = RETRY_PAUSE_S
        while True:
            own = _to_initial_member(self.standing())
            if await self._execute_decision(
                decide_bootstrap(own, expected, await self._query_initial_members(), scheme=self._own.etcd_scheme)
            ):
                return
            await asyncio.sleep(random.uniform(pause_s / 2, pause_s))
            pause_s = min(pause_s * 1.3, BOOTSTRAP_PAUSE_MAX_S)

    async def _bootstrap_by_name(self) -> None:
        pause_s = RETRY_PAUSE_S
        while True:
            own = _to_initial_member(self.standing())
            round = await self._others.query_single_cluster()
            candidates = {
                address: DnsMember(_to_initial_member(answer), answer.founders_expected)
                for address, answer in round.answers.items()
            }
            member_set, decision = decide_dns_bootstrap(
                own, self._settings.bootstrap_expect, self._initial_members, candidates, scheme=self._own.etcd_scheme
            )
            if member_set != self._initial_members:
                await asyncio.to_thread(write_initial_members, self.datadir.initial_members, member_set)
                self._initial_members = member_set
            unresolved = "; ".join(self._others.unresolved())
            if await self._execute_decision(
                replace(decision, reason="; ".join(filter(None, (decision.reason, unresolved))))
            ):
                return
            await asyncio.sleep(random.uniform(pause_s / 2, pause_s))
            pause_s = min(pause_s * 1.3, BOOTSTRAP_PAUSE_MAX_S)

    async def _execute_decision(self, decision: BootstrapDecision) -> bool:
        """Bootstrap a new cluster or join an existing cluster, as `decision` specifies. Return False if the node must
        keep waiting. Raises BootstrapRefused.
        """
        match decision.verdict:
            case BootstrapAction.FOUND:
                await self._start_new_cluster(decision)
            case BootstrapAction.JOIN:
                await self._join.run()
            case BootstrapAction.REFUSE:
                raise BootstrapRefused(
                    f"cannot bootstrap a cluster: {decision.reason}",
                    hint="set CLOUDLESS_RAFT_JOIN_ADDR to the same value on all initial coordinators, and "
                    "give each a unique node ID",
                )
            case BootstrapAction.WAIT:
                self.member.waiting.log(decision.reason)
        return decision.verdict is not BootstrapAction.WAIT

    async def _start_new_cluster(self, decision: BootstrapDecision) -> None:
        self._token = decision.token
        marker = Marker(
            state=MarkerState.FORMING,
            node_id=self._settings.node_id,
            cluster_token=decision.token,
            initial_cluster=decision.initial_cluster,
        )
        marker.write(self.datadir.marker)
        logger.info("bootstrapping a cluster with members {}", ", ".join(name for name, _ in decision.initial_cluster))
        config = replace(
            self.member.config,
            initial_cluster=decision.initial_cluster,
            initial_cluster_state="new",
            cluster_token=decision.token,
        )
        await self.member.start(config)

    async def _query_initial_members(self) -> Mapping[str, InitialMember]:
        """Query the coordinator at each join address for its bootstrap status. This node's own address is included, and
        addresses that do not respond are omitted.
        """
        answers = await query_bootstrap_status(self._own.dialler, self._settings.join_addresses)
        return {address: _to_initial_member(answer) for address, answer in answers.items()}


def _to_initial_member(answer: pb.GetFormationResponse) -> InitialMember:
    return InitialMember(
        node_id=answer.node_id,
        raft_address=answer.raft_address,
        standing=BootstrapStanding(answer.phase),
        expects=tuple(answer.founders),
        token=answer.cluster_token,
        instance_id=answer.instance_id,
    )
