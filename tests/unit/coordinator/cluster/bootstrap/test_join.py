"""How a new coordinator gets a place in a cluster whose members are of several versions."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.coordinator.cluster.bootstrap.cluster_join import ClusterJoiner
from cloudless.coordinator.cluster.bootstrap.discovery import PeerDiscovery
from cloudless.errors import CloudlessError, VersionRefused
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.settings import CoordinatorSettings

OLD, NEW = "old:1", "new:1"
ADMITTED = pb.JoinRaftClusterResponse(
    member_id=7, etcd_cluster_id=9, initial_cluster=[pb.InitialMember(name="c2", peer_url="http://c2:3000")]
)


class Members:
    """Coordinators of a cluster; those at `refusing` let nobody in who is two minor versions ahead, as 0.1 does."""

    def __init__(self, *refusing: str) -> None:
        self.refusing = refusing

    def open(self, address: str) -> Any:
        async def answer(request: pb.JoinRaftClusterRequest, timeout: float) -> pb.JoinRaftClusterResponse:
            if address in self.refusing:
                raise VersionRefused("more than one minor version ahead")
            return ADMITTED

        def stub(*_: object, **__: object) -> Callable[..., Awaitable[pb.JoinRaftClusterResponse]]:
            return answer

        async def close() -> None:
            return None

        return SimpleNamespace(unary_unary=stub, unary_stream=stub, stream_unary=stub, stream_stream=stub, close=close)

    async def formation(self, addresses: Any) -> dict[str, pb.GetFormationResponse]:
        return {
            address: pb.GetFormationResponse(
                node_id=address[:3], phase="member", etcd_cluster_id="9", instance_id=address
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


@pytest.mark.parametrize("_attempt", range(5))  # in whichever order they are asked
async def test_one_that_an_older_member_takes_for_too_new_is_let_in_by_a_newer_one(
    tmp_path: Path, _attempt: int
) -> None:
    started = await join(tmp_path, Members(OLD))
    assert (started.initial_cluster, started.initial_cluster_state) == ((("c2", "http://c2:3000"),), "existing")


async def test_one_that_every_member_refuses_ends_with_the_reason(tmp_path: Path) -> None:
    with pytest.raises(VersionRefused) as refused:
        await join(tmp_path, Members(OLD, NEW))
    assert isinstance(refused.value, CloudlessError)
    assert "ahead" in refused.value.message
