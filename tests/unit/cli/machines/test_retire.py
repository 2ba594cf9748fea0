"""`node retire` removes a host only after its data is elsewhere."""

import json
from itertools import count

import pytest

from cloudless.cli.machines import cluster_hosts
from cloudless.cli.machines.host_maintenance import host_cleanup, retired_access
from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.core.backups.state import build_name
from cloudless.errors import Conflict
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING
from tests.unit.cli.machines.maintenance_world import World, create_certificate


@pytest.fixture(autouse=True)
def world(monkeypatch, tmp_path):
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    return World(monkeypatch)


@pytest.mark.extended
@pytest.mark.parametrize("option", ["", "--delete-data"])
def test_an_interruption_at_any_step_is_continued(monkeypatch, option):
    command = f"retire h1 -y --ssh-target h1=root@192.0.2.1 {option}"
    for step in count(1):
        world = World(monkeypatch)
        world.interrupt_after = step
        world.add_volume("db", protection={})
        world.add_volume("cache.image-volumes.0")
        world.add_backup()
        world.add_image()
        first = world.run(command)
        world.interrupt_after = None
        second = world.run(command)
        assert second.exit_code == 0, second.output
        assert list(world.nodes) == list(world.members) == ["h2", "h3"]
        assert {volume.node_id for volume in world.volumes.values()} == {"h2"}
        assert world.repositories[0]["target"] == "node:h2"
        assert (world.hosts["h1"].installed, world.hosts["h1"].has_data) == (set(), not option)
        assert {"revoke agent h1", "revoke coordinator h1", "close 192.0.2.1 on h3"} <= set(world.changes)
        assert "close 192.0.2.3 on h1" in world.changes
        if first.exit_code == 0:
            break
    assert step > 12


def test_the_only_server_is_not_retired(monkeypatch):
    world = World(monkeypatch, count=1)
    assert "only voting coordinator" in world.run("retire h1 -y").stderr
    assert not world.changes


def test_a_healthy_coordinator_is_not_retired_while_another_one_is_dead(world):
    world.set_power("h2", is_up=False)
    assert "no quorum" in world.run("retire h1 -y").stderr
    assert not world.changes


def test_the_host_stays_until_its_images_have_another_copy(world):
    world.add_image()
    world.replicates = False
    assert "no copy on another node" in world.run("retire h1 -y").stderr
    assert len(world.hosts["h1"].installed) == 2


def test_the_host_stays_until_its_standbys_are_replaced(world):
    world.add_volume("db", protection={}, standby={"node_id": "h2", "state": "READY"})
    assert "still on node h2" in world.run("retire h2 -y").stderr
    assert len(world.hosts["h2"].installed) == 2


def test_a_damaged_copy_of_the_backups_is_not_used(world):
    world.add_backup()
    world.copies_correctly = False
    assert "the copy differs" in world.run("retire h1 -y --delete-data").stderr
    assert (world.repositories[0]["target"], world.hosts["h1"].has_data) == ("node:h1", True)


def test_host_paths_are_abandoned_only_on_request(world):
    world.tasks = [
        {"desired": {"workload": "web", "desired": DESIRED_RUNNING, "spec": {"volumes": [{"host_path": "/srv"}]}}}
    ]
    assert "--abandon-data" in world.run("retire h1 -y").stderr
    assert not world.changes
    assert world.run("retire h1 -y --abandon-data").exit_code == 0


@pytest.mark.parametrize("add_data", [World.add_backup, World.add_image])
def test_the_only_copy_on_a_dead_host_is_abandoned_only_on_request(world, add_data):
    add_data(world)
    world.set_power("h1", is_up=False)
    assert "--abandon-data" in world.run("retire h1 -y").stderr
    assert not world.changes
    assert world.run("retire h1 -y --abandon-data").exit_code == 0
    assert list(world.nodes) == list(world.members) == ["h2", "h3"]


@pytest.mark.parametrize(
    ("fields", "command"),
    [
        ({}, "volume release"),
        ({"backup_target": "s3"}, "backup restore"),
        ({"standby": {"captured_at_ms": 1}}, "volume failover"),
    ],
)
def test_the_volumes_of_a_dead_host_are_never_given_up(world, fields, command):
    world.add_volume("db", **fields)
    world.set_power("h1", is_up=False)
    assert f"cloudless {command} shop/db" in world.run("retire h1 -y --abandon-data").stderr
    assert not world.changes


def test_a_running_host_without_ssh_access_is_not_treated_as_dead(world):
    world.hosts["h1"].is_up = False
    assert "cannot reach host h1" in world.run("retire h1 -y").stderr
    assert not world.changes


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_machine_at_the_address_of_a_dead_host_is_left_alone(world, is_restored):
    world.set_power("h1", is_up=False)
    world.hosts["h1"].is_up, world.nodes["h1"].info.stale = True, is_restored
    if not is_restored:  # The original host of a restored cluster has the enrolled key.
        world.hosts["h1"].certificate = create_certificate()
    assert world.run("retire h1 -y").exit_code == 0
    assert len(world.hosts["h1"].installed) == 2


@pytest.mark.parametrize("path", ["/", "/srv", "cloudless", "/var/lib/cloudless/.."])
def test_a_data_directory_that_may_be_shared_is_not_deleted(path):
    with pytest.raises(Conflict):
        host_cleanup.require_deletable([path])


def test_the_only_reachable_coordinator_is_kept_and_can_remove_the_others(world):
    del world.api_addresses["h1"], world.api_addresses["h3"]
    assert "only coordinator that this machine reaches" in world.run("retire h2 -y").stderr
    assert not world.changes
    assert world.run("retire h1 -y").exit_code == 0
    assert (list(world.members), world.leader) == (["h2", "h3"], "h2")


def test_a_repeated_run_does_not_tolerate_a_workload_that_the_first_run_broke(world):
    world.interrupt_after = 3
    assert world.run("retire h1 -y --delete-data").exit_code
    world.workloads = [{"record": {"namespace": "shop", "name": "db"}, "summary": {"desired": 1}}]
    assert "0 of 1 tasks are ready" in world.run("retire h1 -y --delete-data").stderr
    assert (len(world.hosts["h1"].installed), world.hosts["h1"].has_data) == (2, True)
    world.nodes["h1"].spec.Clear()
    assert "shop/db is already unhealthy" in world.run("retire h1 -y").stderr
    assert "h1" not in world.nodes


def test_the_plan_names_the_dns_records_to_change(world):
    world.routes = [{"host": "shop.example.com"}]
    assert "DNS records of shop.example.com" in world.run("retire h1 --dry-run").stdout


def test_the_host_path_of_a_stopped_workload_is_abandoned_only_on_request(world):
    world.workloads = [{"record": {"namespace": "shop", "name": "db", "spec": {"volumes": [{"host_path": "/srv"}]}}}]
    assert world.run("retire h1 --dry-run").exit_code == 0
    world.scripted_output["data owners"] = "cloudless-data:shop/db"
    assert "the data of shop/db in host paths" in world.run("retire h1 -y").stderr
    assert not world.changes


def test_a_coordinator_stays_until_its_state_backups_are_copied(world):
    world.scripted_output["state backups on h1"] = build_name("a" * 32, 0, 1)
    world.copies_correctly = False
    assert "the copy differs" in world.run("retire h1 -y").stderr
    assert "h1" in world.members
    world.copies_correctly = True
    assert world.run("retire h1 -y").exit_code == 0
    assert not world.silences


def test_the_context_gets_the_addresses_of_the_other_coordinators(monkeypatch):
    file, settings = ContextFile(), ConnectionSettings()
    context = Context(name="prod", coordinators=("192.0.2.1:7380",), join_addresses=("192.0.2.1:8070",))
    file.save(file.load().with_context(context, current=True))
    monkeypatch.setattr(
        retired_access, "probe_coordinators", lambda *_: {"h1": "192.0.2.1:7380", "h2": "192.0.2.2:7380"}
    )
    retired_access.replace_in_contexts(settings, None, "h1", "198.51.100.1")
    assert settings.find_context().coordinators == settings.coordinators == ("192.0.2.2:7380",)
    assert settings.find_context().join_addresses == ("192.0.2.2:8070",)


@pytest.mark.parametrize(("own", "expected"), [({"h1": "192.0.2.1:7380"}, "192.0.2.2:7380"), ({}, "192.0.2.1:7380")])
def test_another_context_changes_only_if_it_lists_the_responding_coordinator(monkeypatch, own, expected):
    file = ContextFile()
    for name in ("other", "selected"):
        context = Context(name=name, coordinators=("192.0.2.1:7380",), cluster_id="same")
        file.save(file.load().with_context(context, current=True))
    monkeypatch.setattr(retired_access, "probe_coordinators", lambda *_: {**own, "h2": "192.0.2.2:7380"})
    retired_access.replace_in_contexts(ConnectionSettings(), None, "h1", "192.0.2.1")
    assert file.load().get("other").coordinators == (expected,)


def test_a_restored_cluster_leaves_the_hosts_and_contexts_of_the_original_alone(world, monkeypatch):
    context = Context(name="original", coordinators=("192.0.2.1:7380",))
    monkeypatch.setattr(ConnectionSettings, "find_context", lambda _: context)
    monkeypatch.setattr(ConnectionSettings, "apply_context", lambda _: None)
    monkeypatch.setattr(ConnectionSettings, "credentials", lambda _: None)
    monkeypatch.setattr(cluster_hosts, "read_identity", lambda _: context)
    ContextFile().save(ContextFile().load().with_context(context, current=False))
    world.scripted_output["contexts"] = json.dumps(
        {"contexts": {"a": {"cluster_id": "", "coordinators": ["192.0.2.1"]}}}
    )
    for name in ("h1", "h2"):
        world.set_power(name, is_up=False)
        world.nodes[name].info.stale = True
        del world.members[name]
    result = world.run("retire h1 -y")
    assert result.exit_code == 0, result.output
    assert ContextFile().load().get("original") == context
    assert "contexts.json" not in result.output
    assert "on host h2" not in result.output


def test_the_output_names_the_commands_that_remain(world):
    world.keys |= {"root": "", "ann": ""}
    contexts = {"a": {"cluster_id": "", "person": "root"}, "b": {"cluster_id": "other", "person": "ann"}}
    world.scripted_output["contexts"] = "Welcome\n" + json.dumps({"contexts": contexts})
    del world.members["h3"]
    output = world.run("retire h1 -y --delete-data").output
    assert "with `cloudless user remove root`. Then" in output
    assert "node add --prepare --coordinator root@192.0.2.3" in output


def test_the_standby_of_a_dead_host_is_awaited_while_it_has_no_node(world):
    world.add_volume("db", protection={}, standby={"node_id": "h3", "state": "BROKEN"})
    world.set_power("h3", is_up=False)
    result = world.run("retire h3 -y")
    assert result.exit_code
    assert "the standby of volume shop/db" in result.stderr
    assert "h3" not in world.nodes
