"""How a new coordinator gets a place in a cluster whose members are of several versions."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cloudless import __version__
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.coordinator.cluster.bootstrap.cluster_join import ClusterJoiner
from cloudless.coordinator.cluster.bootstrap.discovery import PeerDiscovery
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL
from cloudless.errors import CloudlessError, VersionRefused
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.settings import CoordinatorSettings

OLD, NEW = "old:1", "new:1"
ADMITTED = pb.JoinRaftClusterResponse(
    member_id=7, etcd_cluster_id=9, initial_cluster=[pb.InitialMember(name="c2", peer_url="http://c2:3000")]
)


class Members:
    """The coordinators of a cluster. The one at `OLD` runs `old_version`."""

    def __init__(self, old_version: str, refusal: CloudlessError | None = None) -> None:
        self.versions = {OLD: old_version, NEW: __version__}
        self.refusal = refusal
        self.requests = 0

    def open(self, address: str) -> Any:
        async def answer(request: pb.JoinRaftClusterRequest, timeout: float) -> pb.JoinRaftClusterResponse:
            self.requests += 1
            if self.refusal:
                raise self.refusal
            return ADMITTED

        def stub(*_: object, **__: object) -> Callable[..., Awaitable[pb.JoinRaftClusterResponse]]:
            return answer

        async def close() -> None:
            return None

        return SimpleNamespace(unary_unary=stub, unary_stream=stub, stream_unary=stub, stream_stream=stub, close=close)

    async def formation(self, addresses: Any) -> dict[str, pb.GetFormationResponse]:
        return {
            address: pb.GetFormationResponse(
                node_id=address[:3],
                phase="member",
                etcd_cluster_id="9",
                instance_id=address,
                version=self.versions[address],
            )
            for address in addresses
        }


@dataclass(frozen=True)
class Config:
    initial_cluster: tuple[tuple[str, str], ...] = ()
    initial_cluster_state: str = ""


class Member:
    """Notes how its etcd is started."""

    config = Config()
    waiting = SimpleNamespace(log=lambda words: None)

    async def follow_cluster_ports(self, round: object) -> None:
        """This coordinator has no common ports to free."""

    async def start(self, config: Config) -> None:
        self.config = config


async def join(path: Path, members: Members) -> Config:
    settings = CoordinatorSettings(node_id="c9", advertise_address="a:1", join_addresses=(OLD, NEW), data_dir=path)
    others = PeerDiscovery(settings, DataDir(path), members.formation)
    member: Any = Member()
    own: Any = SimpleNamespace(dialler=members)
    await ClusterJoiner(settings, DataDir(path), "3.5.33", own, others, member).run()
    started: Config = member.config
    return started


async def test_a_coordinator_joins_members_of_the_latest_release(tmp_path: Path) -> None:
    started = await join(tmp_path, Members(f"{OLDEST_SUPPORTED_LEVEL}.0"))
    assert (started.initial_cluster, started.initial_cluster_state) == ((("c2", "http://c2:3000"),), "existing")


@pytest.mark.parametrize("version", ["", "0.13.0"])
async def test_a_coordinator_does_not_ask_to_join_an_unsupported_member(tmp_path: Path, version: str) -> None:
    members = Members(version)
    with pytest.raises(VersionRefused, match="coordinator old runs a version before"):
        await join(tmp_path, members)
    assert members.requests == 0


async def test_a_refusal_of_the_version_ends_the_start(tmp_path: Path) -> None:
    with pytest.raises(VersionRefused, match="too old"):
        await join(tmp_path, Members(__version__, VersionRefused("too old")))
