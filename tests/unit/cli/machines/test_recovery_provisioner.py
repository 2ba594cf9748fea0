"""`node add --restore` uses only empty hosts, can be repeated, and keeps secrets out of command lines."""

from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.cli.local_admin.state_restore import StateRestoreRequest
from cloudless.cli.machines import recovery_provisioner
from cloudless.cli.machines.install_bundle import Bundle
from cloudless.cli.machines.recovery_source import read_source
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import ProvisionRequest
from cloudless.cli.machines.ssh import Ssh
from cloudless.core.backups.volumes.targets import parse_target
from cloudless.errors import AlreadyExists, InvalidSpec, StartupError
from cloudless.offline.state_repositories import RecoverySource
from tests.unit.cli.machines import provisioner_fixtures

rig = provisioner_fixtures.rig
URL = "s3://bucket/prefix"
SOURCE = RecoverySource(*parse_target(URL, {"AWS_SECRET_ACCESS_KEY": "the-secret"}), "the-key")


@pytest.fixture
def recover(tmp_path, monkeypatch):
    """Return a function that provisions the hosts `a` and `b`, and returns the name of the new context."""
    sign_in = Mock()
    monkeypatch.setattr(recovery_provisioner, "RECOVERY_FILE", str(tmp_path / "marker"))
    monkeypatch.setattr(recovery_provisioner, "sign_in_to_restored_cluster", sign_in)
    monkeypatch.setattr(recovery_provisioner, "query_membership", lambda options: provisioner_fixtures.Cluster())

    def run(drill=False):
        machines = [Machine(Ssh(target, (), tmp_path, interactive=False)) for target in "ab"]
        request = ProvisionRequest(role="coordinator", with_agent=True, first_admin="admin")
        recovery_provisioner.RecoveryProvisioner(None, request, machines, source=SOURCE, drill=drill).run()
        assert [machine.error for machine in machines] == [None, None]
        assert sign_in.call_args.kwargs["select"] is not drill
        return sign_in.call_args.args[-1]

    return run


def test_only_the_first_host_receives_the_secrets_on_its_standard_input(rig, recover):
    first, second = rig("a", "h1"), rig("b", "h2")
    recover()
    assert StateRestoreRequest.decode((first / "given").read_text()) == StateRestoreRequest(SOURCE, ("h1", "h2"))
    assert (first / "words").read_text().split() == ["coordinator", "install", "--with-agent", "--restore-request"]
    assert (second / "given").read_text() == "cl1.h2\n"


@pytest.mark.parametrize("marker", ["", f"abcdef h1 {URL}"], ids=["production", "earlier recovery"])
def test_no_host_is_changed_if_one_belongs_to_a_cluster(rig, recover, tmp_path, marker):
    rig("a", "h1")
    rig("b", "h2", agent="h2", recovery=marker)
    with pytest.raises(AlreadyExists, match="onto host b"):
        recover()
    assert not [*tmp_path.glob("marker"), *tmp_path.glob("*/archive")]


def test_the_first_host_restores_the_state_as_a_drill(rig, recover):
    first, _ = rig("a", "h1"), rig("b", "h2")
    recover(drill=True)
    assert StateRestoreRequest.decode((first / "given").read_text()).drill


@pytest.mark.parametrize("drill", [True, False])
def test_a_drill_and_a_real_recovery_do_not_continue_each_other(rig, recover, drill):
    rig("a", "h1", coordinator="h1", recovery=f"abcdef h1 {URL}" + ("" if drill else " drill"))
    rig("b", "h2")
    with pytest.raises(AlreadyExists):
        recover(drill)


def test_no_host_is_changed_if_one_is_unreachable(rig, recover, tmp_path):
    rig("a", "h1")
    with pytest.raises(StartupError, match="cannot be used: b"):
        recover()
    assert not [*tmp_path.glob("marker"), *tmp_path.glob("*/archive")]


def test_an_interrupted_recovery_continues_with_its_context(rig, recover, tmp_path):
    rig("a", "h1", coordinator="h1", recovery=f"abcdef h1 {URL}")
    rig("b", "h2")
    assert recover() == "restored-abcdef"
    assert (tmp_path / "marker").read_text() == f"abcdef h1 {URL}"


def test_a_repeated_recovery_does_not_change_the_settings_of_a_host(rig, recover, monkeypatch):
    monkeypatch.setattr(Bundle, "is_installed", lambda *_: True)
    rig("a", "h1", coordinator="h1", recovery=f"abcdef h1 {URL}")
    second = rig("b", "h2", coordinator="h2", recovery=f"abcdef h1 {URL}")
    recover()
    assert (second / "words").read_text().split() == ["coordinator", "install", "--token", "-", "--with-agent"]


@pytest.mark.parametrize(("key", "error"), [("", "must contain the recovery key"), ("key", "AWS_ACCESS_KEY_ID")])
def test_a_missing_key_or_credential_is_reported(tmp_path, key, error):
    (tmp_path / "key").write_text(key)
    with pytest.raises(InvalidSpec, match=error):
        read_source(URL, tmp_path / "key", {})


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_key_files_may_be_saved_by_any_editor(tmp_path, monkeypatch, encoding):
    monkeypatch.setattr("cloudless.cli.machines.recovery_source.scan_host_keys", AsyncMock(return_value="host key"))
    (tmp_path / "key").write_text("recovery-key\r\n", encoding)
    (tmp_path / "ssh").write_text("\r\n  PRIVATE KEY \r\n  data", encoding)
    source = read_source("sftp://user@host/path", tmp_path / "key", {"SFTP_KEY_FILE": str(tmp_path / "ssh")})
    assert (source.recovery_key, source.credentials.ssh_private_key) == ("recovery-key", "PRIVATE KEY\ndata\n")


KEY = "ABCDEF-GHIJKL-MNOPQR-STUVWX-YZ2345-67ABCD-EFGHIJ-KLMNOP"
SEPARATORS = ("", " ", " - ", "\r\n", "-\n", "\t", *"\u00a0\u00ad\u200b\u2011\u2013\u2014\u2212\ufeff")


@pytest.mark.parametrize(
    "text",
    [
        *(KEY.lower().replace("-", separator) for separator in SEPARATORS),
        f"\ufeffRecovery key: \u201c{KEY}\u201d",
        KEY.replace("O", "0").replace("I", "1").replace("B", "8"),
    ],
)
def test_a_retyped_recovery_key_is_accepted(tmp_path, text):
    (tmp_path / "key").write_text(text, "utf-8")
    assert read_source("/backups", tmp_path / "key", {}).recovery_key == KEY


@pytest.mark.parametrize(("text", "error"), [(KEY[1:], "47 characters"), (KEY.replace("Q", "9"), "group 3")])
def test_a_malformed_recovery_key_is_explained(tmp_path, text, error):
    (tmp_path / "key").write_text(text.replace("-", " "))
    with pytest.raises(InvalidSpec, match=error):
        read_source("/backups", tmp_path / "key", {})
