"""Which stops of a dependency hold the routes of a site, and where the dependency's connections go in the meantime."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import (
    Desired,
    NodeCondition,
    Port,
    PortProtocol,
    Route,
    ServiceSpec,
    SwitchKind,
    SwitchPhase,
    TaskState,
    Volume,
    VolumeRecord,
    VolumeSwitch,
)
from cloudless.core.model.node_condition import SHUTTING_DOWN
from cloudless.core.model.start_order import StartAfter
from cloudless.core.network.map.local_task_endpoints import derive_local_stop
from cloudless.core.network.map.service_map_builder import MapAssembly
from cloudless.core.network.map.service_map_entries import MapEntry
from cloudless.core.network.map.service_map_entry_builder import derive_entry, list_keys
from cloudless.core.tasks.state_machine import FENCE_EXPIRED, INTERRUPTED, RESTARTED
from tests.harness.builders import TestCluster, build_task_template, build_workload
from tests.unit.service_records import HOST, PORTS, desired, local, observed

DATA = Volume(name="data", mount_path="/data", persistent=True)
STATEFUL = build_task_template(ports=PORTS, volumes=(DATA,))
ROUTED = ServiceSpec(routes=(Route(hosts=("app.test",), port="http"),))
DB = "service/default/db"


class Site:
    """The routed service `web` depends on `api`, which depends on `db`. The routed service `blog` is unrelated."""

    def __init__(self, db_spec=STATEFUL):
        self.cluster, self.assembly, self.db_spec, self._keys = TestCluster(), MapAssembly(), db_spec, set()
        for node in ("n1", "n2"):
            self.cluster.add_node(node, address=f"{HOST}:1")
        self.put_service("web", service=ROUTED, after=(StartAfter(workload="api"),))
        self.put_service("api", after=(StartAfter(workload="db"),))
        self.put_service("blog", service=ROUTED)
        self.put_service("db")
        for name in ("web", "blog"):
            self.cluster.put(keys.task_desired(name), desired(name, workload=name))
            self.cluster.put(keys.task_observed(name), observed(name))
        self.put_db("old")
        assert self.list_held() == []

    def put_service(self, name, **spec):
        record = replace(build_workload(ports=PORTS, **spec), name=name, uid="uid-1")
        self.cluster.put(keys.workload("default", name), record)

    def put_db(self, task_id, status=None, **fields):
        self.cluster.put(keys.task_desired(task_id), desired(task_id, workload="db", spec=self.db_spec, **fields))
        self.cluster.put(keys.task_observed(task_id), observed(task_id, **(status or {})))

    def build(self):
        current = set(list_keys(self.cluster.machine))
        for key in self._keys - current:
            self.assembly.apply_entry(MapEntry(key=key))
        for key in current:
            self.assembly.apply_entry(derive_entry(self.cluster.machine, key, "cloudless", {}))
        self._keys = current
        return {service.name: service for service in self.assembly.build(1).services}

    def list_held(self):
        return [name for name, service in self.build().items() if service.awaits_dependency]

    def list_backends(self):
        return [task.id for task in self.build()["db"].backends]


def test_a_stop_holds_indirect_dependents_until_the_agent_ends_the_gap():
    site = Site()
    site.put_db("old", desired=Desired.STOPPED)
    assert (site.list_held(), site.list_backends()) == (["web"], ["old"])
    site.put_db("old", {"state": TaskState.STOPPED}, desired=Desired.STOPPED)
    assert (site.list_held(), site.list_backends()) == (["web"], [])
    site.put_db("new")
    assert (site.list_held(), site.list_backends()) == (["web"], ["new"])
    site.assembly.end_gap(DB)
    assert site.list_held() == []


@pytest.mark.parametrize("is_ready", [True, False], ids=["requested", "reported"])
def test_a_restart_holds_the_site(is_ready):
    site = Site()
    site.put_db("old", {"ready": is_ready}, restart_attempt=1)
    assert (site.list_held(), site.list_backends()) == (["web"], ["old"])
    site.put_db("old", {"state": TaskState.BACKOFF}, restart_attempt=1)
    assert (site.list_held(), site.list_backends()) == (["web"], [])


def test_a_shutdown_of_the_host_holds_the_site_once_the_task_is_interrupted():
    site = Site()
    info = site.cluster.machine.nodes["n1"].info
    site.cluster.put(keys.node_info("n1"), replace(info, conditions=(NodeCondition(kind=SHUTTING_DOWN),)))
    assert site.list_held() == []
    site.put_db("old", {"ready": False})
    assert (site.list_held(), site.list_backends()) == (["web"], ["old"])


@pytest.mark.parametrize(
    ("status", "fields"),
    [
        pytest.param({"state": TaskState.BACKOFF}, {}, id="crash"),
        pytest.param({"ready": False}, {}, id="failing health check"),
        pytest.param({"ready": False}, {"desired": Desired.STOPPED}, id="already down"),
        pytest.param({}, {"desired": Desired.STOPPED, "given_up": True}, id="given up"),
    ],
)
def test_a_failure_holds_nothing(status, fields):
    site = Site()
    site.put_db("old", status, **fields)
    assert (site.list_held(), site.list_backends()) == ([], [])


@pytest.mark.parametrize(
    ("kind", "phase", "expected"),
    [
        (SwitchKind.FAILOVER, SwitchPhase.STOPPING, ([], [], set())),
        (SwitchKind.FAILOVER, SwitchPhase.COMPLETED, (["web"], ["old"], {"old"})),
        (SwitchKind.CONVERT, SwitchPhase.STOPPING, (["web"], ["old"], {"old"})),
    ],
)
def test_a_failover_from_a_reachable_node_does_not_wait_for_the_site(kind, phase, expected):
    """On a disk that has failed, a database can stay ready while the requests of its site hang."""
    site = Site()
    site.put_db("old", volume_ids={"data": "v1"})
    switch = VolumeSwitch(order="o1", kind=kind, phase=phase, node_id="n2")
    volume = VolumeRecord(namespace="default", name="db.data.0", id="v1", node_id="n1", switch=switch)
    site.cluster.put(keys.volume("default", volume.name), volume)
    site.build()
    stopped = desired("old", workload="db", spec=STATEFUL, desired=Desired.STOPPED, volume_ids={"data": "v1"})
    site.cluster.put(keys.task_desired("old"), stopped)
    site.assembly.apply_local_stop("old", derive_local_stop(local("old", desired=stopped), HOST))
    assert (site.list_held(), site.list_backends(), site.assembly.list_needed_tasks(["web"], {DB})) == expected


def test_a_stop_on_an_unreachable_node_holds_nothing():
    site = Site()
    site.cluster.set_reachable("n1", False)
    site.put_db("old", desired=Desired.STOPPED)
    assert (site.list_held(), site.list_backends()) == ([], [])


@pytest.mark.parametrize(
    ("volumes", "port", "expected"),
    [
        ((), PORTS[0], []),
        ((replace(DATA, persistent=False),), PORTS[0], []),
        ((replace(DATA, read_only=True),), PORTS[0], []),
        ((DATA,), Port(name="http", protocol=PortProtocol.UDP), []),
        ((replace(DATA, persistent=False, host_path="/srv/db"),), PORTS[0], ["web"]),
        ((replace(DATA, persistent=False, volume_name="nfs"),), PORTS[0], ["web"]),
    ],
)
def test_only_a_server_that_writes_to_a_lasting_volume_holds_the_site(volumes, port, expected):
    site = Site(build_task_template(ports=(port,), volumes=volumes))
    site.put_db("old", desired=Desired.STOPPED)
    assert site.list_held() == expected


def test_another_ready_replica_makes_the_hold_unnecessary():
    site = Site()
    site.put_db("second", slot=1)
    site.put_db("old", desired=Desired.STOPPED)
    assert (site.list_held(), site.list_backends()) == ([], ["second"])


def test_a_stopped_service_holds_nothing_and_ends_its_gap():
    site = Site()
    site.put_db("old", desired=Desired.STOPPED)
    assert site.list_held() == ["web"]
    site.put_service("db", replicas=0)
    assert (site.list_held(), site.list_backends(), site.assembly.gaps) == ([], [], set())


def test_a_service_without_a_routed_dependent_has_no_gap():
    site = Site()
    site.put_service("web", service=ROUTED)
    site.put_db("old", desired=Desired.STOPPED)
    assert (site.list_backends(), site.assembly.gaps) == ([], set())


def test_a_cycle_of_dependencies_does_not_hold_the_service_for_itself():
    site = Site()
    site.put_service("db", service=ROUTED, after=(StartAfter(workload="web"),))
    site.put_db("old", desired=Desired.STOPPED)
    assert site.list_held() == ["web"]


@pytest.mark.parametrize("web_fields", [{}, {"restart_attempt": 1}, {"desired": Desired.STOPPED}])
def test_the_stopping_task_is_needed_by_the_requests_of_its_dependents(web_fields):
    site = Site()
    site.cluster.put(keys.task_desired("web"), desired("web", **web_fields))
    site.put_db("old", desired=Desired.STOPPED)
    site.build()
    assert site.assembly.list_needed_tasks(["web"], {DB}) == {"old"}
    assert site.assembly.list_needed_tasks(["blog", "unknown"], {DB}) == set()


@pytest.mark.parametrize(
    ("fields", "state", "expected"),
    [
        ({}, {}, False),
        ({"desired": Desired.STOPPED}, {"state": TaskState.STOPPING}, True),
        ({"desired": Desired.STOPPED}, {"state": TaskState.STOPPED}, False),
        ({"desired": Desired.STOPPED, "given_up": True}, {"state": TaskState.STOPPING}, False),
        ({"restart_attempt": 1}, {"unhealthy": RESTARTED, "ready": False}, True),
        ({}, {"unhealthy": INTERRUPTED, "held_up": True, "ready": False}, True),
        ({}, {"unhealthy": FENCE_EXPIRED, "held_up": True, "fence_expired": True, "ready": False}, False),
        ({}, {"unhealthy": "the liveness probe failed", "ready": False}, False),
    ],
)
def test_an_agent_recognizes_its_own_planned_stops(fields, state, expected):
    task = local("old", desired=desired("old", spec=STATEFUL, **fields), **state)
    assert (derive_local_stop(task, HOST) is not None) == expected
