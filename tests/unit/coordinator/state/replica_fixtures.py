"""The setup that `test_replica` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from cloudless.coordinator.state.cluster_state_replica import Replica, ReplicaSettings
from cloudless.core import keys
from cloudless.core.model import NodeSpec
from cloudless.ports import Delete, Put, Txn
from cloudless.rpc.codec import encode_record
from tests.harness.faulty_store import FaultyStore
from tests.harness.memory_store import MemoryStore
from tests.harness.virtual_time import VirtualClock, running

CLOCK = VirtualClock()


async def put(store: MemoryStore, *names: str, label: str = "") -> int:
    """Write the specs of some nodes in one transaction; return its revision."""
    value = encode_record(NodeSpec(labels={"l": label}))
    puts = tuple(Put(keys.node_spec(name), value) for name in names)
    return (await store.txn(Txn(then=puts), timeout_s=1)).revision


async def write(store: MemoryStore, *ops: Put | Delete) -> int:
    return (await store.txn(Txn(then=ops), timeout_s=1)).revision


@asynccontextmanager
async def following(store: FaultyStore, settings: ReplicaSettings | None = None) -> AsyncIterator[Replica]:
    replica = Replica(store, CLOCK, settings)
    async with running(replica.run()):
        await asyncio.wait_for(replica.loaded.wait(), 30)
        yield replica


def build_store(cluster_id: int = 1) -> tuple[MemoryStore, FaultyStore]:
    memory = MemoryStore(CLOCK.monotonic_s, cluster_id=cluster_id)
    return memory, FaultyStore(memory)
