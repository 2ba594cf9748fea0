"""A real agent keeps its pool across restarts, and mounts it after a reboot."""

import signal
import subprocess

import pytest

from cloudless.adapters.btrfs.support import check_pool_support
from tests.processes.agent_process import AgentProcess, assign_all, both_open, primary_of
from tests.processes.capture.node import DATA, mounted_filesystem
from tests.processes.scripted_coordinator import build_task
from tests.waiting import until

pytestmark = pytest.mark.root


@pytest.fixture
async def agent(tmp_path):
    if reason := check_pool_support(tmp_path):
        pytest.skip(reason)
    with mounted_filesystem(tmp_path, "ext4", 4096) as disk:
        agent = AgentProcess(disk / "agent")
        yield agent
        await agent.discard()


async def start(agent, pair):
    await until(lambda: not any(stream.open for coordinator in pair for stream in coordinator.streams))
    agent.start(pair[0].address, pair[1].address)
    await both_open(pair)
    return primary_of(pair).stream.hello.info


async def test_the_pool_survives_a_restart_and_is_mounted_after_a_reboot(agent, pair):
    assign_all(pair)
    info = await start(agent, pair)
    storage = {"volumes": (DATA,), "volume_ids": {"data": "v1"}, "protected_volume_ids": ("v1",)}
    task = build_task("t1", "sh", "-c", "touch /mnt/rows; sleep 3600", agent_id=info.agent_id, **storage)
    assign_all(pair, task, revision=11)
    primary_of(pair).stream.assign(task, revision=11, term=1)
    rows = agent.data_dir / "volumes/v1/rows"
    await until(rows.exists)

    await agent.end(signal.SIGKILL)
    assert [volume.pooled for volume in (await start(agent, pair)).volumes] == [True]

    await agent.discard()
    subprocess.run(["umount", "--lazy", agent.data_dir / "pool"], check=True)
    assert not rows.exists()
    assign_all(pair, revision=12)
    info = await start(agent, pair)
    await until(rows.exists)
    assert not any(capability.endswith("/agent/pool") for capability in info.capabilities)
