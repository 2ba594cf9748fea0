"""A kill reports an exit only with evidence: a current container ID, and cgroups that could be read."""

import builtins
import errno
import os
from pathlib import Path

import pytest

from cloudless.adapters.docker.running_container import container_id_files
from cloudless.adapters.docker.running_container.container_id_files import ContainerIdFiles
from cloudless.adapters.watchdog import cgroup_kill
from cloudless.agent.state.migration import migrate_data_dir

OLD_ID, NEW_ID = "a" * 64, "b" * 64


@pytest.fixture
def id_files(tmp_path, monkeypatch):
    monkeypatch.setattr(container_id_files, "find_memory_dir", lambda _: tmp_path / "run" / "key")
    (tmp_path / "data").mkdir()
    return ContainerIdFiles(tmp_path / "data")


@pytest.fixture
def cgroups(tmp_path, monkeypatch, id_files):
    """A host with systemd, on which the container NEW_ID has an empty cgroup."""
    root, is_directory = tmp_path / "cgroup", os.path.isdir
    (root / NEW_ID).mkdir(parents=True)
    for name in ("cgroup.controllers", f"{NEW_ID}/cgroup.procs", f"{NEW_ID}/cgroup.kill"):
        (root / name).touch()
    monkeypatch.setattr(cgroup_kill, "CGROUP_ROOT", str(root))
    monkeypatch.setattr(os.path, "isdir", lambda path: path == "/run/systemd/system" or is_directory(path))
    return cgroup_kill.Cgroups(str(id_files.directory), "")


def inject_error(monkeypatch, owner, function_name, file_name, number=errno.EMFILE):
    original = getattr(owner, function_name)

    def call(path, *args, **kwargs):
        if os.path.basename(str(path)) == file_name:
            raise OSError(number, os.strerror(number))
        return original(path, *args, **kwargs)

    monkeypatch.setattr(owner, function_name, call)


def test_the_id_of_an_earlier_container_does_not_survive_a_failed_write(id_files, cgroups, monkeypatch, tmp_path):
    (tmp_path / "data/container-ids").mkdir()
    (tmp_path / "data/container-ids/db").write_text(OLD_ID)
    migrate_data_dir(tmp_path / "data")
    with monkeypatch.context() as patch:
        inject_error(patch, Path, "open", "db")
        id_files.write("db", NEW_ID)
    assert cgroups.kill("db") is None
    migrate_data_dir(tmp_path / "data")
    assert cgroups.kill("db") is None


def test_an_earlier_id_that_cannot_be_removed_is_an_error(id_files, monkeypatch):
    id_files.write("db", OLD_ID)
    inject_error(monkeypatch, Path, "open", "db", errno.EROFS)
    inject_error(monkeypatch, Path, "unlink", "db", errno.EROFS)
    with pytest.raises(OSError, match="Read-only"):
        id_files.write("db", NEW_ID)


@pytest.mark.parametrize(("number", "remaining"), [(errno.EMFILE, None), (errno.ENOENT, 0), (errno.ENODEV, 0)])
@pytest.mark.parametrize("call", [(builtins, "open", "cgroup.procs"), (os, "scandir", "cgroup")])
def test_a_cgroup_that_cannot_be_read_is_not_empty(id_files, cgroups, monkeypatch, call, number, remaining):
    id_files.write("db", NEW_ID)
    assert cgroups.kill("db") == 0
    inject_error(monkeypatch, *call, number)
    assert cgroups.kill("db") == remaining
    assert cgroups.may_have_members("db") == (remaining is None)


def test_a_cgroup_that_cannot_be_read_is_still_killed(id_files, cgroups, monkeypatch, tmp_path):
    id_files.write("db", NEW_ID)
    inject_error(monkeypatch, builtins, "open", "cgroup.procs")
    cgroups.kill("db")
    assert (tmp_path / "cgroup" / NEW_ID / "cgroup.kill").read_text() == "1"
