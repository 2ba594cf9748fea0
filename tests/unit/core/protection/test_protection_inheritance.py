"""Later volumes inherit a project's protection, without blocking a deployment or overriding a user's choice."""

from dataclasses import replace

import pytest

from cloudless.core import keys, model
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.planner import plan_jobs
from cloudless.core.backups.volumes.transitions import Operation, finish_attempt, get_status
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.identity.privileges import get_namespace_settings
from cloudless.core.protection.inheritance import plan_late_protections
from cloudless.core.protection.standby_plan import INHERITED_SETTINGS, merge_exclusions, plan_standbys
from cloudless.core.standbys.protection_requests import plan_protection, plan_protection_removal
from cloudless.errors import Conflict, NotFound
from tests.harness.builders import build_workload
from tests.unit.core.monitoring.what_if.scenario import DATA, FEATURES, HOSTS, NOW_MS
from tests.unit.core.protection.project import Project

HOUR_MS = 3_600_000
COMPOSE_DEFAULT = model.Placement(workload_anti_affinity=(model.WorkloadTerm(labels={"project": "shop"}, weight=100),))


def reconcile(project, now_ms=NOW_MS):
    project.commit(list(plan_late_protections(project.machine, now_ms)))
    return project.volume.protection


@pytest.mark.parametrize("placement", [model.Placement(), COMPOSE_DEFAULT, model.Placement(zones=("a",))])
def test_a_new_volume_is_protected_and_fenced_before_its_first_task_starts(placement):
    project = Project().inherit().add_database(on=HOSTS, placement=placement)
    (task,) = project.machine.tasks.values()
    assert (project.volume.protection, task.desired.protected_volume_ids) == (INHERITED_SETTINGS, (project.volume.id,))
    assert task.desired.fence is not None


@pytest.mark.parametrize("obstacle", ["excluded", "no-btrfs", "pinned", "two-coordinators"])
def test_a_volume_that_cannot_have_a_standby_starts_without_a_fence(obstacle):
    project = Project().inherit(excluded_volumes=("data",) * (obstacle == "excluded"))
    for host in HOSTS if obstacle == "no-btrfs" else ():
        capabilities = tuple(name for name in FEATURES if name != "protect-volumes")
        project.put(keys.node_info(host), replace(project.machine.nodes[host].info, capabilities=capabilities))
    if obstacle == "two-coordinators":
        project.delete(keys.coordinator("h3"))
    project.add_database(on=HOSTS, placement=model.Placement(zones=("b",) * (obstacle == "pinned")))
    assert [task.desired.fence for task in project.machine.tasks.values()] == [None]
    assert reconcile(project.back_up()) is None


def test_a_volume_with_data_is_converted_only_after_a_verified_backup():
    project = Project().inherit().add_database()
    assert reconcile(project) is None
    assert reconcile(project.back_up(verified_at_ms=0)) is None
    assert reconcile(project.back_up()) == INHERITED_SETTINGS
    assert not list(plan_late_protections(project.machine, NOW_MS))


def finish(project, operation, now_ms, error="", **snapshot):
    (repository,) = catalog.list_repositories(project.machine)
    repository = finish_attempt(repository, operation, get_status(repository, operation), error, now_ms)
    snapshots = (replace(repository.snapshots[0], **snapshot),)
    project.put(catalog.repository_key(repository), replace(repository, snapshots=snapshots))


def build_rarely_backed_up_project(enabled=True, error=""):
    project = Project().inherit().add_database().back_up()
    policy = model.BackupPolicy(namespace="default", enabled=enabled, schedule="0 0 1 6 *", verify_interval_s=1e8)
    project.put(keys.backup_policy("default", ""), policy)
    finish(project, Operation.BACKUP, NOW_MS, error)
    finish(project, Operation.VERIFICATION, NOW_MS)
    return project


@pytest.mark.parametrize(("age_h", "duration_h"), [(2, 0), (100, 5), (100, 30)])
def test_an_old_backup_is_repeated_and_verified_before_the_conversion(age_h, duration_h):
    project, now_ms = build_rarely_backed_up_project(), NOW_MS + age_h * HOUR_MS
    captured_at_ms = now_ms
    for operation in (Operation.BACKUP, Operation.VERIFICATION):
        assert reconcile(project, now_ms) is None
        (job,) = plan_jobs(project.machine, (), now_ms)
        assert (job.operation, get_status(job.repositories[0], operation).requested) == (operation, 1)
        now_ms += duration_h * HOUR_MS
        assert not list(plan_late_protections(project.machine, now_ms))
        verified_at_ms = now_ms if operation is Operation.VERIFICATION else 0
        finish(project, operation, now_ms, captured_at_ms=captured_at_ms, verified_at_ms=verified_at_ms)
    assert reconcile(project, now_ms) == INHERITED_SETTINGS


def test_a_new_verification_does_not_make_an_old_backup_recent():
    now_ms = NOW_MS + 25 * HOUR_MS
    assert reconcile(Project().inherit().add_database().back_up(verified_at_ms=now_ms), now_ms) is None


@pytest.mark.parametrize(("captured_h", "verified_h"), [(0, 30), (2, 200)], ids=["earlier-backup", "expired-request"])
def test_a_request_does_not_make_every_backup_recent(captured_h, verified_h):
    project, now_ms = build_rarely_backed_up_project(), NOW_MS + verified_h * HOUR_MS
    reconcile(project, NOW_MS + 2 * HOUR_MS)
    finish(project, Operation.VERIFICATION, now_ms, captured_at_ms=NOW_MS + captured_h * HOUR_MS, verified_at_ms=now_ms)
    assert reconcile(project, now_ms) is None


@pytest.mark.parametrize("fields", [{"enabled": False}, {"error": "the target is full"}])
def test_disabled_or_failing_backups_are_not_requested(fields):
    assert not list(plan_late_protections(build_rarely_backed_up_project(**fields).machine, NOW_MS + 2 * HOUR_MS))


def test_a_conversion_does_not_interrupt_a_deployment():
    project = Project().inherit().add_database().back_up()
    project.deploy("web", on=())
    assert reconcile(project) is None
    project.settle()
    assert reconcile(project) == INHERITED_SETTINGS


def test_a_conversion_does_not_interrupt_a_one_off_command():
    project = Project().inherit().add_database().back_up()
    project.add_workload(replace(build_workload("import"), annotations={ONE_OFF_ANNOTATION: "true"}))
    project.settle()
    assert reconcile(project) is None
    project.report(*project.machine.tasks_of("default", "import"), model.TaskState.COMPLETED)
    assert reconcile(project) == INHERITED_SETTINGS


def test_unprotect_excludes_a_volume_until_it_is_protected_again():
    project = Project().inherit().add_database(on=HOSTS).back_up()
    project.commit([plan_protection_removal(project.machine, "default", "data")])
    assert reconcile(project) is None
    project.commit([plan_protection(project.machine, "default", "data", {"failover": model.FailoverMode.AUTO}).change])
    assert get_namespace_settings(project.machine, "default").excluded_volumes == ()


def test_volumes_that_share_a_node_are_planned_and_excluded_together():
    view = Project().add_database(volumes=(DATA, replace(DATA, name="log", claim="log", mount_path="/log"))).machine
    (standby,) = plan_standbys(view, "default", ())
    assert (standby.volumes, standby.action, standby.restarted_workloads) == (("data", "log"), "protect", ("db",))
    with pytest.raises(Conflict, match="same node as data"):
        merge_exclusions(view, "default", (), ["log"])
    with pytest.raises(NotFound, match="no volume"):
        merge_exclusions(view, "default", (), ["typo"])
    assert merge_exclusions(view, "default", ["data"], ["log"]) == ("data", "log")


def test_conversions_follow_direct_and_indirect_dependencies():
    project = Project().add_database()
    project.deploy("api", on=HOSTS, after=(model.StartAfter(workload="db"),))
    project.deploy("web", on=HOSTS, after=(model.StartAfter(workload="api"),), volumes=(replace(DATA, claim="assets"),))
    project.deploy("mail", on=HOSTS, volumes=(replace(DATA, claim="spool"),))
    stages = {standby.volumes[0]: standby.stage for standby in plan_standbys(project.machine, "default", ())}
    assert stages == {"data": 0, "spool": 0, "assets": 1}
