"""The SSH target of a host is the requested one, the remembered one, or its address in the cluster."""

from dataclasses import replace

import pytest

from cloudless.cli.machines.cluster_hosts import ClusterHost, ClusterHosts
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import Ssh
from cloudless.cli.machines.ssh_targets import SshTarget, remember_targets
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.ssh_access import SshAccess
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile
from cloudless.errors import Unavailable

HOST = ClusterHost(name="h1", address="192.0.2.1")


def sign_in(cluster_id):
    ContextFile().save(ContextConfig({"shop": Context(name="shop", coordinators=(), cluster_id=cluster_id)}, "shop"))


def get_target(host=HOST, **access):
    return ClusterHosts(Options(), SshAccess(**access), {}, None).get_target(host)


@pytest.fixture(autouse=True)
def _remembered(tmp_path, monkeypatch):
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "key").touch()
    sign_in("first")
    remember_targets(Options(), [Machine(Ssh("admin@a.example.com", ("-i", "key"), tmp_path), id="h1")])


def test_options_override_the_remembered_target(tmp_path):
    assert get_target() == SshTarget("admin@a.example.com", ("-i", str(tmp_path / "key")))
    assert get_target(user="ops", options=("-p 2222",)) == SshTarget("ops@a.example.com", ("-p", "2222"))
    assert get_target(targets={"h1": "alias"}).target == "alias"


def test_a_new_cluster_in_the_same_context_uses_its_own_addresses_except_loopback():
    sign_in("second")
    assert get_target() == SshTarget("root@192.0.2.1")
    with pytest.raises(Unavailable, match="--ssh-target"):
        get_target(replace(HOST, address="127.0.0.1"))


@pytest.mark.parametrize("content", [b"", b"\xff", b"[]", b'{"first": 1}', b'{"first": {"h1": {}}}'])
def test_a_damaged_file_is_ignored(tmp_path, content):
    (tmp_path / "hosts" / "shop.json").write_bytes(content)
    assert get_target() == SshTarget("root@192.0.2.1")
