"""A copy stays clear of the disk's thresholds."""

from contextlib import nullcontext
from pathlib import Path

import pytest

from cloudless.adapters.host.disk_stats import DiskSpace
from cloudless.agent.standbys.copies.space import require_space
from cloudless.errors import InsufficientDiskSpace

GIB = 1 << 30


@pytest.mark.parametrize(
    ("free_gib", "needed_gib", "needed_inodes", "fits"),
    [
        (10, 4.9, 100, True),
        (10, 5.1, 100, False),
        (4.5, 1, 100, True),
        (4.5, 2, 100, False),
        (10, 1, 480_000, False),
    ],
)
def test_a_copy_causes_no_new_condition(free_gib, needed_gib, needed_inodes, fits):
    """With a reserve of 1 GiB, this disk has its warning at 5 GiB."""
    space = DiskSpace(round(free_gib * GIB), 40 * GIB, 500_000, 1_000_000)
    with nullcontext() if fits else pytest.raises(InsufficientDiskSpace):
        require_space(Path("/data"), space, 1024, round(needed_gib * GIB), needed_inodes)
