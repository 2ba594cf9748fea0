"""Join an existing cluster as an etcd learner. The coordinator asks any member to add it, and then starts etcd.

Data from an earlier member is archived, never deleted. The leader promotes the learner to a voter once it has caught
up.
"""

from __future__ import annotations

import asyncio
import random
import secrets
from dataclasses import replace

from loguru import logger

from cloudless import __version__
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import Marker, MarkerState
from cloudless.adapters.etcd_process.process import stop_orphan
from cloudless.coordinator.cluster.bootstrap.discovery import DiscoveryRound, PeerDiscovery, describe_failures
from cloudless.coordinator.cluster.bootstrap.etcd_member_startup import MemberStarter
from cloudless.coordinator.cluster.peers.one_shot_rpc import call_once
from cloudless.coordinator.identity.credentials import CoordinatorCredentials
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL, UPGRADE_ROUTE, has_reached, level_of
from cloudless.errors import BootstrapRefused, CloudlessError, DataLost, VersionRefused
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.settings import CoordinatorSettings

RETRY_PAUSE_S = 0.25
RETRY_PAUSE_MAX_S = 2.0
JOIN_TIMEOUT_S = 10.0


class ClusterJoiner:
    """Joins this node to an existing cluster as a new etcd member.

    `gives_up_data` is true while the local etcd data is considered obsolete and is waiting to be archived.
    """

    def __init__(
        self,
        settings: CoordinatorSettings,
        datadir: DataDir,
        etcd_version: str,
        own: CoordinatorCredentials,
        others: PeerDiscovery,
        member: MemberStarter,
    ) -> None:
        self._settings = settings
        self._datadir = datadir
        self._etcd_version = etcd_version
        self._own = own
        self._others = others
        self._member = member
        self.gives_up_data = False

    async def run(self) -> None:
        """Join the cluster as a new member, starting from an empty data directory. Raises DataLost, BootstrapRefused,
        StartupError.
        """
        if not self._others.has_peers:
            raise DataLost(
                "this coordinator has no etcd data and no peer addresses, so it cannot join a cluster",
                hint="set CLOUDLESS_RAFT_JOIN_ADDR to the addresses of the other coordinators, or restore a backup",
            )
        self._clear_member_data()
        await self._start_as_learner(await self._request_join())

    async def rejoin(self, reason: str) -> None:
        """Archive the old member's data and join the cluster as a new member."""
        if self._member.supervisor is not None:
            await self._member.supervisor.stop()
        self._member.status = None
        if self._datadir.etcd_dir.exists():
            self.archive_data(reason)
        await self.run()

    async def replace_outdated(self) -> None:
        """Rejoin the cluster as a new etcd member because the local etcd data is outdated. The old data is archived."""
        answer = await self._request_join()  # join first: without a quorum, this data may be the best copy left
        await stop_orphan(self._datadir.pidfile, str(self._datadir.etcd_dir))
        self.archive_data("outdated")
        await self._start_as_learner(answer)

    async def _start_as_learner(self, answer: pb.JoinRaftClusterResponse) -> None:
        members = tuple((member.name, member.peer_url) for member in answer.initial_cluster)
        marker = Marker(
            state=MarkerState.FORMING,
            node_id=self._settings.node_id,
            member_id=f"{answer.member_id:x}",
            cluster_id=f"{answer.etcd_cluster_id:x}",
            cluster_token=answer.cluster_token,
            initial_cluster=members,
            supersedes=await self._query_superseded_clusters(f"{answer.etcd_cluster_id:x}"),
        )
        marker.write(self._datadir.marker)
        self.gives_up_data = False
        self._member.cluster_id = marker.cluster_id
        logger.info("joining etcd cluster {:x} as a learner (non-voting member)", answer.etcd_cluster_id)
        await self._member.start(
            replace(self._member.config, initial_cluster=members, initial_cluster_state="existing")
        )

    async def _query_superseded_clusters(self, cluster_id: str) -> tuple[str, ...]:
        """Query the other coordinators for the IDs of earlier etcd clusters that the current cluster has replaced.
        `cluster_id` is the ID of the current cluster.

        Every member must store these IDs.
        """
        answers = (await self._others.query()).answers
        reported = [answer.supersedes for answer in answers.values() if answer.etcd_cluster_id == cluster_id]
        return tuple(sorted({old_id for old_ids in reported for old_id in old_ids}))

    def _clear_member_data(self) -> None:
        """Archive any leftover etcd files before joining as a new member. The files are never deleted."""
        if self._datadir.has_wal():
            raise BootstrapRefused(
                f"cannot join as a new member, because {self._datadir.etcd_dir} contains the data of an existing member"
            )
        if self._datadir.etcd_dir.exists() and any(self._datadir.etcd_dir.iterdir()):
            self.archive_data("remnant")

    def archive_data(self, reason: str) -> None:
        archive_path = self._datadir.path / f"etcd.{reason}-{secrets.token_hex(4)}"
        self._datadir.etcd_dir.rename(archive_path)
        logger.warning("moved the data of an earlier etcd member to {}", archive_path)

    async def _request_join(self) -> pb.JoinRaftClusterResponse:
        request = pb.JoinRaftClusterRequest(
            node_id=self._settings.node_id,
            raft_address=self._settings.raft_address,
            empty=True,
            version=__version__,
            etcd_version=self._etcd_version,
            api_address=self._settings.advertise_address,
        )
        pause_s = RETRY_PAUSE_S
        self.gives_up_data = True
        while True:
            round = await self._others.query_single_cluster()
            _require_supported_members(round)
            await self._member.follow_cluster_ports(round)
            refusals = {}
            for address in random.sample(round.members, len(round.members)):
                try:
                    answer = await call_once(
                        self._own.dialler, address, lambda stub: stub.JoinRaftCluster(request, timeout=JOIN_TIMEOUT_S)
                    )
                except (BootstrapRefused, VersionRefused):
                    raise
                except CloudlessError as error:
                    refusals[address] = error.message
                else:
                    if round.answers[address].etcd_cluster_id in ("", f"{answer.etcd_cluster_id:x}"):
                        return answer
                    refusals[address] = (
                        "the cluster ID in the join response differs from the ID that the coordinator reported earlier"
                    )
            failures = describe_failures(round, refusals, self._others.unresolved())
            self._member.waiting.log(f"waiting to join ({failures})")
            await asyncio.sleep(random.uniform(pause_s / 2, pause_s))
            pause_s = min(pause_s * 1.3, RETRY_PAUSE_MAX_S)


def _require_supported_members(round: DiscoveryRound) -> None:
    """An older cluster would accept this coordinator and give it a vote, although it could never serve there."""
    for answer in (round.answers[address] for address in round.members):
        if not has_reached(level_of(answer.version), OLDEST_SUPPORTED_LEVEL):
            raise VersionRefused(
                f"cannot join the cluster, because coordinator {answer.node_id} runs a version before "
                f"{OLDEST_SUPPORTED_LEVEL}",
                hint=UPGRADE_ROUTE,
            )
