"""With `rollout.preferStartFirst`, the old task serves until the new task has proved itself, unless that is unsafe."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import (
    ClusterRecord,
    ContainerSettings,
    Port,
    Resources,
    RolloutPhase,
    SidecarOf,
    TaskState,
    Volume,
)
from cloudless.core.network.internal_dns.domains import upstream_name
from cloudless.core.network.internal_dns.record_table import build_table
from cloudless.core.orchestration import explain_workload
from cloudless.core.orchestration.rollout_operations import restart, undo
from cloudless.core.orchestration.start_first.update_order import NO_CAPACITY
from tests.harness.builders import build_map, build_workload
from tests.unit.core.orchestration.prefetch_fixtures import Update
from tests.unit.core.orchestration.rollouts import CAPACITY, REF
from tests.unit.core.orchestration.update_order_fixtures import MOST_OF_A_NODE, PORTS, PREFERRED, Site, route_to
from tests.unit.core.orchestration.volumes_fixtures import DATA

BIND = Volume(name="uploads", mount_path="/uploads", host_path="/srv/uploads")


def test_each_old_task_gets_the_traffic_of_its_slot_until_the_monitoring_period_has_passed():
    site = Site(replicas=2)
    site.change("v2")
    site.go_on()
    assert (site.versions(), site.list_upstreams()) == ({"v1": 2, "v2": 1}, [1001, 1001])
    site.monitor()
    assert (site.versions(), site.list_upstreams()) == ({"v1": 1, "v2": 2}, [1001, 2001])
    site.monitor()
    assert (site.notes.phase, site.list_upstreams()) == (RolloutPhase.COMPLETED, [2001, 2001])


def test_the_new_task_gets_the_traffic_early_if_the_old_task_is_not_ready():
    site = Site()
    site.change("v2")
    assert not site.predict()
    site.go_on()
    site.cluster.report(site.find("v1").id, TaskState.RUNNING, ready=False)
    assert site.list_upstreams() == [2001]


@pytest.mark.parametrize("state", [TaskState.FAILED, TaskState.COMPLETED])
@pytest.mark.parametrize("replicas", [1, 3])
def test_a_new_task_that_exits_stops_no_old_task_and_can_be_deployed_again(state, replicas):
    site = Site(replicas=replicas)
    site.change("v2")
    site.go_on()
    site.cluster.report(site.find("v2").id, state, message="exited")
    site.monitor()
    assert (site.versions(), site.notes.phase) == ({"v1": replicas}, RolloutPhase.PROGRESSING)
    assert explain_workload(site.cluster.machine, *REF, site.now_ms).crashing == "exited; the old task keeps running"
    for version in ("v1", "v2"):
        site.change(version)
        site.go_on()
    assert site.versions() == {"v1": replicas, "v2": 1}


def test_a_failure_does_not_spread_to_other_replicas_that_stop_first():
    site = Site(replicas=3, requests=Resources(6_000, 64))
    site.change("v2")
    site.go_on()
    site.cluster.report(site.find("v2").id, TaskState.FAILED)
    site.monitor()
    assert site.versions() == {"v1": 2}


@pytest.mark.parametrize("old_ports", [PORTS, PORTS[:1]])
def test_the_old_task_serves_on_its_old_port_during_an_update_and_a_rollback(old_ports):
    site = Site(ports=old_ports)
    site.cluster.update_workload(command=("run", "v2"), ports=PORTS, service=route_to("b"))
    site.go_on()
    assert site.list_upstreams() == [1001]
    site.monitor()
    assert site.list_upstreams() == [2002]
    site.store(undo(site.cluster.machine, site.record, 0, site.now_ms))
    site.go_on()
    assert site.list_upstreams() == [2002]
    site.monitor()
    assert site.list_upstreams() == [1001]


@pytest.mark.parametrize("old_ports", [PORTS, PORTS[:1]])
def test_a_proxy_that_has_not_reloaded_after_a_rollback_still_reaches_the_old_port(old_ports):
    site = Site(ports=old_ports)
    site.cluster.update_workload(command=("run", "v2"), ports=PORTS, service=route_to("b"))
    site.go_on()
    site.store(undo(site.cluster.machine, site.record, 0, site.now_ms))
    assert site.list_upstreams() == [1001]
    names = build_table(build_map(site.cluster.machine), "n0", {}).names
    assert names[upstream_name("cloudless", *REF, "b")] == names[upstream_name("cloudless", *REF, "a")] != ()


def test_a_rollback_sends_no_traffic_to_the_task_that_it_abandons():
    site = Site()
    site.change("v2")
    site.go_on()
    site.change("v1")
    assert site.list_upstreams() == [1001]


@pytest.mark.parametrize(
    ("spec", "reason"),
    [({"requests": MOST_OF_A_NODE}, NO_CAPACITY), ({"ports": (Port(name="a", host_port=81),)}, "it uses host port 81")],
)
def test_a_stop_first_update_is_predicted_and_reported(spec, reason):
    site = Site(**spec)
    site.change("v2")
    assert site.predict() == reason
    assert f"the old task stops first because {reason}" in site.plan().waiting
    assert not site.versions()
    site.monitor()
    assert (site.versions(), site.plan().waiting) == ({"v2": 1}, ())


def test_the_old_task_stays_if_stopping_it_would_not_free_enough_capacity():
    site = Site(requests=MOST_OF_A_NODE)
    site.cluster.update_workload(requests=CAPACITY + CAPACITY)
    assert site.go_on().unplaced
    assert site.versions() == {"v1": 1}


def test_the_owner_of_a_sidecar_stops_first():
    site = Site()
    container = ContainerSettings(sidecar_of=SidecarOf(workload="web", network=True))
    site.cluster.add_workload(build_workload(name="tunnel", container=container))
    site.change("v2")
    assert "its sidecar tunnel" in site.predict()
    site.plan()
    assert not site.versions()


def test_a_restart_stops_first_but_a_rollback_to_the_restarted_template_does_not():
    site = Site()
    change = restart(site.cluster.machine, site.record, site.now_ms)
    site.store(change, resumed_generation=change.record.task_generation)
    site.plan()
    assert not site.versions()
    for version in ("v2", "v1"):
        site.monitor()
        site.change(version)
    site.plan()
    assert site.versions() == {"v1": 1, "v2": 1}


@pytest.mark.parametrize(
    ("old", "new", "declared_paths", "active"),
    [
        ((), (), (), 2),
        ((), (), ("/data",), 0),
        ((), (replace(BIND, read_only=True),), ("/uploads",), 2),
        ((BIND,), (), (), 0),
        ((), (DATA,), (), 0),
        ((replace(DATA, shared=True),), (replace(DATA, shared=True),), (), 0),
    ],
)
def test_a_writable_volume_of_either_task_or_of_the_new_image_prevents_an_overlap(old, new, declared_paths, active):
    project = Update(*old, rollout=PREFERRED).begin(volumes=new)
    assert project.task_ids() == project.old_ids
    project.answer(done=True, declared_paths=declared_paths)
    assert len(project.active()) == active


def test_a_volume_of_the_old_image_prevents_an_overlap():
    project = Update(rollout=PREFERRED)
    project.cluster.report(project.only().id, TaskState.RUNNING, declared_paths=("/data",))
    assert not project.begin("web:1", command=("run", "v2")).active()


def test_a_stop_first_notice_has_a_code():
    site = Site(requests=MOST_OF_A_NODE)
    site.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
    (task_id,) = site.cluster.machine.tasks
    site.change("v2")
    site.plan()
    assert site.cluster.machine.tasks[task_id].desired.reason_code == "stops-first"
    explanation = explain_workload(site.cluster.machine, *REF, site.now_ms)
    assert "stops-first" in map(explanation.reason_codes.get, explanation.lines)


@pytest.mark.parametrize(("mount", "kind"), [(replace(DATA, folder="dir-db-ac4780"), "volume"), (BIND, "bind mount")])
def test_only_a_host_path_is_called_a_bind_mount(mount, kind):
    site = Site()
    site.cluster.update_workload(volumes=(mount,))
    assert site.predict() == f"it has a writable {kind} at {mount.mount_path}"
