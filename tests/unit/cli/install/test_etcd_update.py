"""A host updates a downloaded etcd within its minor version. The binaries are scripts that print a version."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cloudless.adapters.caddy.update_request import UpdateOutcome
from cloudless.cli.install import program_updates
from cloudless.cli.install.service_paths import Layout
from cloudless.errors import StartupError, Unavailable
from cloudless.etcd import cache
from cloudless.etcd.binary_lookup import SearchOptions, find


class Host:
    def __init__(self, root):
        self.root, self.binary, self.failing, self.starts = root, None, "", []
        self.environ = {
            "PATH": str(root / "bin"),
            "XDG_CACHE_HOME": str(root),
            "CLOUDLESS_NODE_ID": "h1",
            "CLOUDLESS_ETCD_RELEASE_URL": (root / "empty-mirror").as_uri(),
        }

    def install(self, version, directory=""):
        path = self.root / (directory or f"cloudless/etcd/{version}/bin") / "etcd"
        path.parent.mkdir(parents=True)
        path.write_text(f"#!/bin/sh\necho etcd Version: {version}\n")
        path.chmod(0o755)
        return path

    def start(self):
        last_run = self.binary and self.binary.version
        self.binary = find(SearchOptions(environ=self.environ, last_run=last_run, may_fetch=False))
        self.starts.append(str(self.binary.version))
        if self.starts[-1] == self.failing:
            raise StartupError("the coordinator exited after it joined")

    def update(self, check=lambda: None):
        return program_updates.EtcdUpdate(Layout()).run(check, self.start)


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = Host(tmp_path)
    monkeypatch.setattr(cache, "SYSTEM_ROOT", tmp_path / "system")
    monkeypatch.setattr(program_updates, "_read_environment", lambda *_: host.environ)
    monkeypatch.setattr(program_updates, "find_orphan", lambda *_: SimpleNamespace(argv=[str(host.binary.path)]))
    monkeypatch.setattr(program_updates, "STABLE_S", 0)
    host.install("3.5.30")
    host.start()
    host.install("3.6.14")
    return host


def test_the_patch_release_is_downloaded_and_started_once(host, monkeypatch):
    monkeypatch.setattr(program_updates, "fetch_best_release", lambda *_, last_run: host.install("3.5.33"))
    assert host.update() == (UpdateOutcome.UPDATED, "etcd 3.5.33 has replaced etcd 3.5.30")
    host.update()
    assert host.starts == ["3.5.30", "3.5.33"]


def test_a_host_without_the_download_keeps_its_minor_version(host):
    outcome, message = host.update()
    assert (outcome, host.starts) == (UpdateOutcome.KEPT, ["3.5.30"])
    assert "cloudless etcd import" in message


def test_a_rollback_does_not_select_the_next_minor_version(host):
    host.install("3.5.99")
    host.failing = "3.5.99"
    assert host.update()[0] is UpdateOutcome.FAILED
    assert host.starts == ["3.5.30", "3.5.99", "3.5.30"]


def test_an_etcd_that_the_coordinator_keeps_restarting_is_rolled_back(host, monkeypatch):
    host.install("3.5.99")
    monkeypatch.setattr(program_updates, "find_orphan", lambda *_: Mock(argv=[str(host.binary.path)]))
    assert (host.update()[0], host.starts[-1]) == (UpdateOutcome.FAILED, "3.5.30")


def test_a_failed_check_prevents_the_restart_and_discards_the_download(host, monkeypatch):
    monkeypatch.setattr(program_updates, "fetch_best_release", lambda *_, last_run: host.install("3.5.33"))
    with pytest.raises(Unavailable):
        host.update(Mock(side_effect=Unavailable("no quorum")))
    host.start()
    assert host.starts == ["3.5.30", "3.5.30"]


@pytest.mark.parametrize("choice", ["setting", "3.5.31", "3.6.14"])
def test_a_binary_of_the_administrator_prevents_the_update(host, choice):
    if choice == "setting":
        host.environ["CLOUDLESS_ETCD_BIN"] = str(host.binary.path)
    else:
        host.install(choice, "bin")
    host.start()
    host.install("3.5.99")
    assert not program_updates.EtcdUpdate(Layout()).is_pending()


def test_a_failed_rollback_reports_both_errors(host):
    host.install("3.5.99")
    host.start = Mock(side_effect=[StartupError("crash"), StartupError("full disk")])
    assert host.update() == (UpdateOutcome.FAILED, "etcd 3.5.99 failed: crash\nThe rollback also failed: full disk")
