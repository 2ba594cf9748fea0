"""A monthly scrub reports damage in a real pool until the damaged file is gone."""

import mmap
import os
import time
from types import SimpleNamespace

import pytest

from cloudless.adapters.btrfs.pool_file import PoolFile
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.agent.standbys.pool.pool_scrubber import PoolScrubber
from cloudless.agent.state.pool_layout import POOL, POOL_FILE, POOL_ID

pytestmark = pytest.mark.root
DAY_MS = 86_400_000


@pytest.fixture
def damaged_file(tmp_path):
    pool, file, content = PoolFile(tmp_path / POOL_FILE, tmp_path / POOL), tmp_path / POOL / "file", os.urandom(1 << 16)
    (tmp_path / POOL_ID).touch()
    pool.create(256 << 20)
    pool.mount()
    try:
        file.write_bytes(content)
        sync_filesystem(file.parent)
        with pool.path.open("r+b") as image, mmap.mmap(image.fileno(), 0) as blocks:
            blocks[blocks.find(content[:4096])] ^= 1
            blocks.flush()
        yield file
    finally:
        pool.unmount()


async def check_after(days, data_dir):
    """Return the condition of a new agent, that many days after the last scrub."""
    clock = SimpleNamespace(wall_ms=lambda: time.time_ns() // 1_000_000 + days * DAY_MS)
    scrubber = PoolScrubber(data_dir, clock, lambda: None)
    await scrubber.load()
    await scrubber.scrub_if_due()
    return scrubber.condition


async def test_damage_is_found_after_a_month_and_reported_until_a_scrub_finds_none(damaged_file, tmp_path):
    assert await check_after(29, tmp_path) is None
    condition = await check_after(31, tmp_path)
    assert condition.warning
    assert "damaged blocks" in condition.message
    damaged_file.unlink()
    sync_filesystem(damaged_file.parent)
    assert (await check_after(0, tmp_path)).message == condition.message
    assert await check_after(2, tmp_path) is None
