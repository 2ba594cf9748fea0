"""An unprivileged process cannot open a disk, even through a device node that everybody may read."""

import os
import stat
import subprocess
import uuid
from dataclasses import replace
from pathlib import Path

import pytest

from cloudless.adapters.process.raw_disks import deny_raw_disks
from cloudless.agent.state.volumes import data_path
from cloudless.core.model import SecurityContext
from tests.contracts.volume_privacy_fixtures import CLAIM, node  # noqa: F401
from tests.unit.agent.volumes_fixtures import build

pytestmark = pytest.mark.root

UNPRIVILEGED = SecurityContext(run_as_non_root=True)


@pytest.fixture
def disk(tmp_path):
    """A loop device whose contents start with the word `secret`."""
    image = tmp_path / "disk"
    image.write_bytes(b"secret".ljust(4096))
    attached = subprocess.run(["losetup", "--find", "--show", image], capture_output=True, text=True, check=False)
    if attached.returncode:
        pytest.skip(f"needs a loop device: {attached.stderr}")
    yield Path(attached.stdout.strip())
    subprocess.run(["losetup", "--detach", attached.stdout.strip()], check=True)


@pytest.mark.parametrize(
    ("security", "expected"),
    [
        (UNPRIVILEGED, "Operation not permitted"),
        (replace(UNPRIVILEGED, add_capabilities=("NET_BIND_SERVICE",)), "Operation not permitted"),
        (replace(UNPRIVILEGED, run_as_group=6), "secret"),
        (SecurityContext(run_as_user=1234), "secret"),
        (SecurityContext(run_as_non_root=False), "secret"),
    ],
)
async def test_only_a_privileged_task_can_read_a_disk_through_a_node_in_its_claim(node, disk, security, expected):  # noqa: F811
    await node.store.open(build(volume=CLAIM, volume_id="v2"))
    path = data_path(node.path, "v2", CLAIM) / "disk"
    os.mknod(path, stat.S_IFBLK, disk.stat().st_rdev)  # every container may do this
    path.chmod(0o666)
    output = await node.run("team-look", "head -c 6 /mnt/disk; head -c 3 /dev/zero", CLAIM, "v2", security)
    assert (expected in output, output.endswith("\0\0\0")) == (True, True)


def test_the_filter_for_cgroup_v2_denies_disks_and_can_be_attached_repeatedly(disk):
    mounts = [line.split() for line in Path("/proc/self/mounts").read_text().splitlines()]
    unified = next((Path(fields[1]) for fields in mounts if fields[2] == "cgroup2"), None)
    if unified is None or not os.access(unified, os.W_OK):
        pytest.skip("needs a writable cgroup v2 hierarchy")
    group = unified / f"cloudless-test-{uuid.uuid4().hex}"
    group.mkdir()
    try:
        for _ in range(100):  # once for each restart of a task; the kernel stacks at most 64 programs
            deny_raw_disks(group, unified=True)
        script = f"echo 0 > {group}/cgroup.procs; exec 2>&1; head -c 6 {disk}; head -c 3 /dev/zero"
        output = subprocess.check_output(["sh", "-c", script], text=True)
    finally:
        group.rmdir()
    assert output.endswith("Operation not permitted\n\0\0\0")
