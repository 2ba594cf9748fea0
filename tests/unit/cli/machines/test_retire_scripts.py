"""Run the shell scripts with which `node retire` finds and copies data, on temporary directories."""

import shlex
import subprocess
from types import SimpleNamespace

from cloudless.cli.machines.cluster_hosts import ClusterHost
from cloudless.cli.machines.host_maintenance import backup_transfer, unmanaged_data
from cloudless.cli.machines.ssh import CommandResult
from cloudless.core.backups.state import build_name
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.objects_pb2 import WorkloadRecord


def run_script(script, _action=""):
    return subprocess.check_output(["sh", "-ec", script], text=True)


def build_machine(name):
    def pipe(send, _, receive):
        return CommandResult(0, run_script(f"{send} | {receive}"), "")

    return SimpleNamespace(
        id=name, run_script=run_script, as_root=shlex.join, ssh=SimpleNamespace(open=bool, pipe=pipe)
    )


def test_state_backups_are_merged_with_those_of_the_receiver(monkeypatch, tmp_path):
    monkeypatch.setattr(backup_transfer, "read_directories", lambda machine, _: [tmp_path / machine.id])
    monkeypatch.setattr(backup_transfer, "FREE_KB_MIN", 0)
    old, shared, new = (build_name("a" * 32, 0, revision) for revision in (1, 2, 3))
    source = {old: "old", shared: "intact", f".{shared}.verified": ""}
    for host, files in {"h 1": {**source, "notes": ""}, "h 2": {shared: "damaged", new: "new"}}.items():
        (tmp_path / host / "backups").mkdir(parents=True)
        for name, text in files.items():
            (tmp_path / host / "backups" / name).write_text(text)
    hosts = SimpleNamespace(connect=lambda host: build_machine(host.name))
    others = [ClusterHost(name="worker"), ClusterHost(name="h 2", member=Member(health="healthy"))]
    for _ in range(2):
        backup_transfer.copy_state_backups(hosts, build_machine("h 1"), others)
        assert {path.name: path.read_text() for path in (tmp_path / "h 2/backups").iterdir()} == {**source, new: "new"}


def test_only_writable_mounts_with_data_on_the_host_count(monkeypatch, tmp_path):
    (tmp_path / "it's empty").mkdir()
    (tmp_path / "docker").write_text("#!/bin/sh\necho uploads; echo db-12; echo cloudless_shop_plugin.data.0")
    (tmp_path / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    volumes = {
        "files": {"host_path": str(tmp_path)},
        "reader": {"host_path": str(tmp_path), "read_only": True},
        "empty": {"host_path": f"{tmp_path}/it's empty"},
        "missing": {"host_path": f"{tmp_path}/missing"},
        "named": {"volume_name": "uploads"},
        "elsewhere": {"volume_name": "upload"},
        "replicas": {"volume_name": "db-$(CLOUDLESS_SLOT)"},
        "similar": {"volume_name": "db.12"},
        "plugin": {"name": "data", "driver": "lvm"},
        "unused-plugin": {"name": "data", "driver": "lvm"},
    }
    records = [WorkloadRecord(namespace="shop", name=name, spec={"volumes": [v]}) for name, v in volumes.items()]
    monkeypatch.setattr(unmanaged_data, "list_workloads", lambda _: [SimpleNamespace(record=r) for r in records])
    monkeypatch.setattr(unmanaged_data, "list_node_tasks", lambda *_: [])
    monkeypatch.setattr(unmanaged_data, "read_setting", lambda *_: "")
    owners = unmanaged_data.list_data_owners(None, "h1", build_machine("h1"))
    assert owners == ["shop/files", "shop/named", "shop/plugin", "shop/replicas"]
