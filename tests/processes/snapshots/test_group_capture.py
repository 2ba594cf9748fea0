"""A real agent captures two volumes at one instant while a task writes to both."""

import asyncio
import shutil
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.adapters.grpc.channel import INSECURE
from cloudless.coordinator.api.standbys.standby_storage import AgentStandbyStorage
from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot
from cloudless.core.model import Volume
from cloudless.errors import CloudlessError
from tests.bench.sections.reactions import running_agent
from tests.processes.agent_process import primary_of
from tests.processes.scripted_coordinator import build_task
from tests.waiting import until

pytestmark = [
    pytest.mark.root,
    pytest.mark.system,
    pytest.mark.skipif(not shutil.which("btrfs"), reason="needs btrfs-progs"),
]

MOUNTS = {"v1": "/mnt", "v2": "/srv"}


@pytest.fixture
async def writer():
    async with running_agent() as (agent, pair):
        stream, pool = primary_of(pair).stream, agent.data_dir / "pool"
        task = build_task(
            "t1",
            *("sh", "-c", "while echo >>/mnt/log; do echo >>/srv/log; done"),
            volumes=tuple(Volume(name=id, mount_path=path, persistent=True) for id, path in MOUNTS.items()),
            volume_ids={id: id for id in MOUNTS},
            agent_id=stream.hello.info.agent_id,
        )
        stream.assign(replace(task, protected_volume_ids=tuple(MOUNTS)), revision=20)
        try:
            await until((pool / "volumes/v2/volume/log").exists)
            yield stream.hello.info, pool
        finally:
            await agent.discard()
            await asyncio.to_thread(subprocess.call, ["umount", "--lazy", pool])


async def test_a_group_is_consistent_and_a_final_capture_rejects_a_running_task(writer):
    info, pool = writer
    storage = AgentStandbyStorage(SimpleNamespace(nodes={"n1": SimpleNamespace(id="n1", info=info)}), INSECURE)
    disk, group = Disk("n1", info.agent_id), [PoolSnapshot(volume_id=id, id="s1") for id in MOUNTS]
    with pytest.raises(CloudlessError, match="has not stopped"):
        await storage.capture(disk, group, final=True)
    await storage.capture(disk, group)
    first, second = ((pool / f"snapshots/{id}@s1/data/volume/log").stat().st_size for id in MOUNTS)
    assert first - second in (0, 1)
    await until(lambda: (pool / "volumes/v1/volume/log").stat().st_size > first)
