"""Bulk work gives up the weights of the systemd units, in both cgroup versions."""

import pytest

from cloudless.adapters.host import process_priority
from cloudless.adapters.host.process_priority import BACKGROUND_CGROUP, background_priority

UNIT = "system.slice/cloudless-agent.service"


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(process_priority, "_PROC", tmp_path)
    monkeypatch.setattr(process_priority, "_CGROUP_ROOT", tmp_path)
    (tmp_path / "self").mkdir()
    return tmp_path


@pytest.mark.parametrize(
    ("hierarchy", "file", "weight"), [("", "cpu.weight", "25"), ("cpu,cpuacct", "cpu.shares", "256")]
)
def test_a_worker_leaves_the_unit_and_returns(root, hierarchy, file, weight):
    (root / "self/cgroup").write_text(f"1:{hierarchy}:/{UNIT}\n0::/{UNIT}\n")
    background, unit = root / hierarchy / BACKGROUND_CGROUP, root / hierarchy / UNIT
    files = (background / file, background / "cgroup.procs", unit / "cgroup.procs")
    for path in (*files, root / (hierarchy or "cgroup.controllers")):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    with background_priority():
        assert [path.read_text() for path in files] == [weight, "0", ""]
    assert (unit / "cgroup.procs").read_text() == "0"
    assert list(root.rglob(BACKGROUND_CGROUP)) == [background]


def test_a_worker_stays_in_any_other_cgroup(root):
    (root / "cgroup.controllers").touch()
    (root / "self/cgroup").write_text("0::/system.slice/docker-1.scope\n")
    with background_priority():
        assert not (root / BACKGROUND_CGROUP).exists()
