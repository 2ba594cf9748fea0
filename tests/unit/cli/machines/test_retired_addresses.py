"""`node retire` removes the old address from the other hosts' files. The scripts run on temporary directories."""

import json
import subprocess
import sys
from types import SimpleNamespace

import pytest

from cloudless.cli.machines.cluster_hosts import ClusterHost
from cloudless.cli.machines.host_maintenance import retired_addresses
from cloudless.cli.machines.host_maintenance.retired_addresses import AddressChange, update_contexts, update_settings
from cloudless.core.text.environment import parse_env_file
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.node_pb2 import Node
from tests.unit.cli.machines.maintenance_world import World

HOST = ClusterHost(name="h2", node=Node(id="h2"), member=Member(name="h2"))
TWO_REMAIN = AddressChange(frozenset({"192.0.2.1", "h1"}), {"h2": "192.0.2.2:7380", "h3": "192.0.2.3:7380"})
ONE_REMAINS = AddressChange(frozenset({"192.0.2.1"}), {"h2": "192.0.2.2:7380"})


@pytest.fixture
def machine(monkeypatch, tmp_path):
    def run_script(script, _action):
        return subprocess.check_output(["sh", "-ec", script.replace("/etc/cloudless", str(tmp_path))], text=True)

    monkeypatch.setattr(retired_addresses, "_HOMES", f"{tmp_path}/home/*")
    return SimpleNamespace(run_script=run_script, host=SimpleNamespace(python=SimpleNamespace(path=sys.executable)))


def test_only_the_retired_address_is_replaced_in_the_settings(machine, tmp_path):
    file = tmp_path / "agent.env"
    file.write_text(
        '# A comment\nCLOUDLESS_COORDINATOR_ADDR="h1:7380, 192.0.2.1:7380,192.0.2.11:7380"\n'
        "CLOUDLESS_ENROL_AT=192.0.2.1:9070\nCLOUDLESS_ZONE=a"
    )
    file.chmod(0o640)
    assert update_settings(machine, HOST, TWO_REMAIN) == ["/etc/cloudless/agent.env"]
    assert file.read_text().splitlines() == [
        "# A comment",
        "CLOUDLESS_ZONE=a",
        "CLOUDLESS_COORDINATOR_ADDR=192.0.2.11:7380,192.0.2.2:7380,192.0.2.3:7380",
        "CLOUDLESS_ENROL_AT=192.0.2.2:9070,192.0.2.3:9070",
    ]
    assert file.stat().st_mode & 0o777 == 0o640
    assert update_settings(machine, HOST, TWO_REMAIN) == []


@pytest.mark.parametrize(
    ("change", "expected"), [(TWO_REMAIN, {"CLOUDLESS_RAFT_JOIN_ADDR": "192.0.2.3:7380"}), (ONE_REMAINS, {})]
)
def test_a_coordinator_neither_joins_itself_nor_expects_the_retired_one(machine, tmp_path, change, expected):
    file = tmp_path / "coordinator.env"
    file.write_text("CLOUDLESS_BOOTSTRAP_EXPECT=3\nCLOUDLESS_RAFT_JOIN_ADDR=192.0.2.1:7380\n")
    update_settings(machine, HOST, change)
    assert parse_env_file(file.read_text()) == expected


def test_an_agent_keeps_its_only_address_if_no_other_is_known(machine, tmp_path):
    (tmp_path / "agent.env").write_text("CLOUDLESS_COORDINATOR_ADDR=192.0.2.1:7380\n")
    assert update_settings(machine, HOST, AddressChange(frozenset({"192.0.2.1"}), {})) == []


def test_only_the_contexts_of_this_cluster_change(machine, tmp_path):
    old = {"coordinators": ["192.0.2.1:7380"], "join_addresses": ["192.0.2.1:8070"]}
    config = {"format": 1, "contexts": {"a": {**old, "cluster_id": "ours"}, "b": {**old, "cluster_id": "other"}}}
    intact, damaged = (tmp_path / "home" / name / ".config/cloudless/contexts.json" for name in ("a b", "c"))
    for file, text in ((intact, json.dumps(config, indent="\t")), (damaged, "{")):
        file.parent.mkdir(parents=True)
        file.write_text(text)
    assert update_contexts(machine, "ours", ONE_REMAINS) == [str(intact)]
    config["contexts"]["a"] |= {"coordinators": ["192.0.2.2:7380"], "join_addresses": ["192.0.2.2:8070"]}
    assert json.loads(intact.read_text()) == config
    assert damaged.read_text() == "{"
    assert update_contexts(machine, "ours", ONE_REMAINS) == []


def test_an_unreachable_host_gets_a_warning_and_does_not_stop_the_retirement(monkeypatch, tmp_path):
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    world = World(monkeypatch)
    world.hosts["h2"].is_up = False
    result = world.run("retire h1 -y")
    assert result.exit_code == 0, result.output
    assert "host h2 may still list 192.0.2.1 as a coordinator" in result.stderr
    assert "host h3 may still list" not in result.stderr
