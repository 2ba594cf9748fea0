"""The fence's lease outlives the agent in a file, and anything but a complete file means that there is no lease."""

import pytest

from cloudless.agent.coordinators import fence_lease_file
from cloudless.agent.coordinators.fence_lease_file import FenceLeaseFile, find_lease_file
from cloudless.core.tasks.disconnect_timeout import LastContact


def test_the_next_process_reads_the_latest_lease(tmp_path):
    assert FenceLeaseFile(tmp_path / "key").read() == LastContact()
    for renewed_s in (1.5, 1234.567891):
        FenceLeaseFile(tmp_path / "key").write(LastContact(renewed_s, "boot"))
    assert FenceLeaseFile(tmp_path / "key").read() == LastContact(1234.567891, "boot")


@pytest.mark.parametrize("content", [b"", b"12.5", b"inf boot", b"nan boot", b"\xff boot", b"1 boot more"])
def test_an_invalid_file_is_no_lease(tmp_path, content):
    (tmp_path / "fence").mkdir()
    (tmp_path / "fence/lease").write_bytes(content)
    assert FenceLeaseFile(tmp_path).read() == LastContact()


@pytest.mark.parametrize(("parent", "is_used"), [("/run/cloudless", True), ("/dev/shm/cloudless", False)])
def test_only_the_directory_that_outlives_a_container_is_used(tmp_path, monkeypatch, parent, is_used):
    monkeypatch.setattr(fence_lease_file, "find_memory_dir", lambda _: tmp_path / parent / "key")
    assert (find_lease_file(tmp_path) is not None) is is_used
