"""What-if reports predict the tasks, the volumes and the quorum after a loss."""

from copy import deepcopy

import pytest

from cloudless.core import keys
from cloudless.core.cluster.membership.member_status import MemberView
from cloudless.core.model import (
    ArtifactHolder,
    ArtifactKind,
    ArtifactRecord,
    ArtifactVersion,
    BackupRepository,
    FailoverMode,
    Placement,
    Resources,
    SchedulerRecord,
    VolumeSnapshot,
    WorkloadMode,
)
from cloudless.core.model.container import ContainerSettings, SidecarOf
from cloudless.core.monitoring.doctor import Severity
from cloudless.core.monitoring.doctor.facts import ClusterFacts
from cloudless.core.monitoring.doctor.loss_rules import check_single_points_of_failure
from cloudless.core.monitoring.loss_report import describe_damage
from cloudless.core.monitoring.what_if.loss import Loss, resolve_loss
from cloudless.errors import NotFound
from cloudless.rpc.loss_reports import decode_report, encode_report
from tests.harness.builders import DOCKER
from tests.unit.core.monitoring.what_if.scenario import HOSTS, NOW_MS, Scenario, with_database

LARGE = Resources(cpu_millicores=100, memory_mb=3000)


def tasks_in(report):
    return [(task.workload, task.outcome, task.to_node_id) for task in report.tasks]


def volumes_in(report):
    return [(volume.outcome, volume.to_node_id, volume.loss_s) for volume in report.volumes]


@pytest.mark.parametrize("lost_after_s", [0, 3600])
def test_a_task_moves_to_the_node_with_free_capacity(lost_after_s):
    scenario = Scenario()
    scenario.deploy("web", on=["h1", "h2"], replicas=2, requests=LARGE, lost_after_s=lost_after_s)
    assert tasks_in(scenario.lose("h1")) == [("web", "moves", "h3")]


def test_a_workload_with_a_stranded_replica_stays_available():
    scenario = Scenario()
    scenario.deploy("web", replicas=3, requests=LARGE)
    scenario.deploy("logs", mode=WorkloadMode.PER_NODE)
    report = scenario.lose("h1")
    assert tasks_in(report) == [("logs", "ends", ""), ("web", "stranded", "")]
    assert "memory" in report.tasks[1].reason
    assert not report.unavailable_workloads


def test_a_preempted_task_on_another_node_is_reported():
    scenario = Scenario()
    scenario.deploy("web", on=["h1", "h2"], replicas=2, requests=LARGE, priority=100)
    scenario.put(keys.SCHEDULER, SchedulerRecord(preemption=True))
    scenario.deploy("batch", requests=LARGE)
    report = scenario.lose("h1")
    assert tasks_in(report) == [("batch", "stranded", ""), ("web", "moves", "h3")]
    assert report.unavailable_workloads == ("default/batch",)


def test_a_task_is_stranded_without_a_copy_of_its_pushed_image():
    scenario = Scenario()
    version = ArtifactVersion(digest="d1", holders=(ArtifactHolder(node_id="h1", agent_id="disk-h1"),))
    image = ArtifactRecord(namespace="default", kind=ArtifactKind.IMAGE, name="web:1", versions=(version,))
    scenario.put(keys.artifact("default", "image", "web:1"), image)
    scenario.deploy(
        "web", on=["h1", "h2"], replicas=2, requests=LARGE, executor=DOCKER, image="web:1", image_digest="d1"
    )
    assert [scenario.lose(host).tasks[0].outcome for host in ("h1", "h2")] == ["stranded", "moves"]


def test_a_group_and_its_sidecars_follow_an_automatic_failover_and_the_state_is_unchanged():
    container = {"executor": DOCKER, "image": "any:1"}
    scenario = with_database(placement=Placement(group="shop"), **container)
    scenario.deploy("app", placement=Placement(group="shop"))
    scenario.deploy("exporter", container=ContainerSettings(sidecar_of=SidecarOf(workload="db")), **container)
    scenario.protect()
    before = deepcopy((scenario.machine.tasks, scenario.machine.nodes, scenario.volume))
    report = scenario.lose("h1")
    assert tasks_in(report) == [(name, "moves", "h2") for name in ("app", "db", "exporter")]
    assert volumes_in(report) == [("automatic-failover", "h2", 4)]
    assert (scenario.machine.tasks, scenario.machine.nodes, scenario.volume) == before
    assert volumes_in(scenario.lose("h2")) == [("standby-lost", "", 0)]


@pytest.mark.parametrize(
    ("protection", "reason"),
    [({"failover": FailoverMode.MANUAL}, "not enabled"), ({"lag_s": 90}, "behind"), ({"fenced": False}, "fence")],
)
def test_an_ineligible_standby_needs_a_manual_failover(protection, reason):
    scenario = with_database()
    scenario.protect(**protection)
    report = scenario.lose("h1")
    assert tasks_in(report) == [("db", "stranded", "")]
    assert volumes_in(report) == [("manual-failover", "h2", protection.get("lag_s", 4))]
    assert reason in report.volumes[0].reason
    assert describe_damage(report).endswith("; you must run `cloudless volume failover` for default/data")


def test_a_full_standby_node_strands_the_task():
    scenario = with_database(requests=LARGE)
    scenario.protect()
    scenario.deploy("web", on=["h2"], requests=LARGE)
    assert scenario.lose("h1").unavailable_workloads == ("default/db",)


def test_only_complete_copies_outside_the_lost_nodes_count():
    scenario = with_database()
    scenario.protect(snapshot_id="")
    repository = BackupRepository(
        namespace="default",
        id="r1",
        target="node:h3",
        storage_agent_id="disk-h3",
        volume="data",
        volume_id=scenario.volume.id,
        snapshots=(
            VolumeSnapshot(id="good", captured_at_ms=NOW_MS - 600_000),
            VolumeSnapshot(id="bad", captured_at_ms=NOW_MS, damage="a pack is missing"),
        ),
    )
    scenario.put(keys.backup_repository("default", "r1"), repository)
    assert volumes_in(scenario.lose("h1")) == [("restore", "", 600)]
    assert volumes_in(scenario.lose("h1", "h3")) == [("lost", "", None)]
    scenario.protect()
    assert volumes_in(scenario.lose("h1", "h2")) == [("restore", "", 600)]


def test_without_a_quorum_nothing_moves_and_fenced_tasks_stop():
    scenario = with_database()
    scenario.protect()
    scenario.deploy("web", on=["h3"])
    report = scenario.lose("h3", down=["h2"])
    assert not report.quorum.survives
    assert tasks_in(report) == [("db", "stops", ""), ("web", "stranded", "")]
    assert report.unavailable_workloads == ("default/db", "default/web")
    assert volumes_in(scenario.lose("h1", "h3")) == [("manual-failover", "h2", 4)]


def test_a_total_loss_and_no_loss_differ_on_the_wire():
    scenario = with_database()
    scenario.protect(snapshot_id="")
    for report in (scenario.lose("h1"), scenario.lose("h2")):
        assert decode_report(encode_report(report)) == report


def test_a_name_selects_the_nodes_and_coordinators_of_a_host_or_zone():
    scenario = Scenario()
    scenario.add_node("dev", address="127.0.0.1:1", zone="h1")
    hosts = {"h1": "other", "c2": "10.0.0.2", "local": "127.0.0.1"}
    members = [MemberView(1, name, (f"https://{host}:2",), learner=False, started=True) for name, host in hosts.items()]
    expected = {
        "h1": Loss({"h1"}, {"h1"}),
        "c2": Loss({"h2"}, {"c2"}),
        "a": Loss({"h1", "h2"}, {"h1", "c2"}),
        "zone/h1": Loss({"dev"}),
    }
    assert {name: resolve_loss(scenario.machine, members, [name]) for name in expected} == expected
    with pytest.raises(NotFound, match="no node, coordinator or zone"):
        resolve_loss(scenario.machine, members, ["h9"])


def test_the_doctor_notes_a_single_point_of_failure_until_the_volume_is_protected():
    scenario = with_database()
    (finding,) = check_single_points_of_failure(ClusterFacts(losses=tuple(map(scenario.lose, HOSTS))))
    assert finding.severity is Severity.NOTE
    assert finding.evidence == ("if node h1 fails, no task of default/db can run; all data in default/data is lost",)
    scenario.protect()
    assert not list(check_single_points_of_failure(ClusterFacts(losses=tuple(map(scenario.lose, HOSTS)))))
