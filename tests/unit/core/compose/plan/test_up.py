"""The steps of `compose up` for each combination of desired and observed state."""

from dataclasses import replace

import pytest

from cloudless.core.compose.names import STOPPED_ANNOTATION
from cloudless.core.compose.plan.project_workloads import group_workloads
from cloudless.core.compose.plan.steps import ApplyMode, RestartReason, RestartStep
from cloudless.core.compose.plan.up import build_manifests, list_updated, plan_apply, plan_startup, plan_up
from cloudless.core.compose.plan.view_observation import observe_project
from cloudless.core.compose.plan.write_conflicts import require_no_orphan_writer
from cloudless.errors import Conflict
from tests.harness.builders import TestCluster, build_workload
from tests.unit.core.compose.plan.states import SHOP, build_record, desire, observe

START_ORDER = ("db", "migrate", "api", "web", "report")


@pytest.fixture
def desired(tmp_path):
    return desire(tmp_path)


def list_held_back(plan):
    return {step.service: step.mode for step in plan.applies if step.mode is not ApplyMode.RUNNING}


def list_restarts(startup):
    return [(step.service, step.reason) for step in startup.restarts]


def test_a_new_project_is_applied_in_start_order(desired):
    plan = plan_up(desired, group_workloads("shop", []))
    assert tuple(step.service for step in plan.applies) == plan.startup.awaited == START_ORDER
    assert (list_held_back(plan), plan.startup.restarts, plan.startup.starts) == ({}, (), ())
    assert plan.startup.renewed == set(START_ORDER)


def test_an_unchanged_project_is_not_restarted(desired):
    startup = plan_up(desired, observe(desired)).startup
    assert (startup.restarts, startup.starts, startup.renewed) == ((), (), set())


def test_an_exited_dependency_is_deferred_and_another_exited_service_is_restarted(desired):
    plan = plan_up(desired, observe(desired, exited=["migrate", "report"]))
    assert list_held_back(plan) == {"migrate": ApplyMode.DEFERRED}
    assert (plan.startup.starts, list_restarts(plan.startup)) == (("migrate",), [("report", RestartReason.EXITED)])
    manifest = build_manifests(desired, plan.applies)["migrate"]
    assert (manifest["spec"]["replicas"], manifest["metadata"]["annotations"][STOPPED_ANNOTATION]) == (0, "1")


def test_a_service_whose_image_could_not_be_fetched_gets_a_new_rollout(desired):
    observed = observe(desired)
    web = replace(observed.services["web"], prefetch_failures=1)
    plan = plan_up(desired, replace(observed, services={**observed.services, "web": web}))
    assert list_restarts(plan.startup) == [("web", RestartReason.IMAGE_UNAVAILABLE)]


def test_an_exited_service_does_not_run_with_outdated_values(desired):
    plan = plan_up(desired, observe(desired, exited=["report"]), outdated={"report"})
    assert list_held_back(plan) == {"report": ApplyMode.DEFERRED}
    assert (plan.startup.starts, list_restarts(plan.startup)) == (("report",), [("report", RestartReason.NEW_VALUES)])


def test_stopped_services_are_applied_as_stopped_and_started_in_dependency_order(desired):
    plan = plan_up(desired, observe(desired, stopped=["web", "db"]))
    assert list_held_back(plan) == {"db": ApplyMode.STOPPED, "web": ApplyMode.STOPPED}
    assert (plan.startup.starts, plan.startup.restarts) == (("db", "web"), ())


def test_an_update_restarts_dependents_transitively_even_if_they_are_not_selected(tmp_path):
    desired = desire(tmp_path, selected=["db"])
    startup = plan_up(desired, observe(desired), updated={"db"}).startup
    assert list_restarts(startup) == [("api", RestartReason.DEPENDENCY), ("web", RestartReason.DEPENDENCY)]
    assert startup.awaited == ("db", "api", "web")
    assert plan_up(desired, observe(desired, stopped=["api"]), updated={"db"}).startup.awaited == ("db",)


def test_a_service_with_a_new_template_is_not_recreated_a_second_time(tmp_path):
    desired = desire(tmp_path, recreated=["web", "report"])
    startup = plan_up(desired, observe(desired), updated={"web"}).startup
    assert startup.restarts == (RestartStep("report", RestartReason.REQUESTED, recreate=True),)


def test_a_job_that_exits_right_after_the_apply_does_not_run_twice(desired):
    before, current = observe(desired), observe(desired, exited=["report"])
    applies = plan_apply(desired, before, ())
    assert plan_startup(desired, applies, before, current, created=(), updated=(), outdated=()).restarts == ()


def test_a_new_rollout_generation_marks_a_service_as_updated(desired):
    before = observe(desired)
    web = replace(before.services["web"], record=replace(before.services["web"].record, rollout_generation=2))
    assert list_updated(before, replace(before, services={**before.services, "web": web})) == {"web"}


@pytest.mark.parametrize(("remove_orphans", "removals"), [(False, ()), (True, ("web",))])
def test_orphans_are_removed_only_on_request_and_a_disabled_service_is_no_orphan(tmp_path, remove_orphans, removals):
    observed = observe(desire(tmp_path))
    services = {name: SHOP[name] for name in ("db", "migrate", "api")} | {"report": {"profiles": ["extra"]}}
    plan = plan_up(desire(tmp_path, services, remove_orphans=remove_orphans), observed)
    assert (plan.orphans, plan.removals) == (("web",), removals)


def test_a_renamed_service_may_use_its_volume_only_if_the_orphan_is_removed(tmp_path):
    observed, renamed = observe(desire(tmp_path, {"db": SHOP["db"]})), desire(tmp_path, {"postgres": SHOP["db"]})
    with pytest.raises(Conflict, match="would both write to volume data"):
        require_no_orphan_writer(renamed, observed)


def test_a_view_is_observed_in_start_order(desired):
    cluster = TestCluster()
    for record in (*map(build_record, desired.conversion.manifests.values()), build_workload("other", "shop")):
        cluster.add_workload(record)
    cluster.add_workload(build_workload("elsewhere"))
    observed = observe_project(cluster.machine, "shop", "shop")
    assert list(observed.services) == ["db", "migrate", "api", "report", "web"]
    assert ([workload.record.name for workload in observed.foreign], observed.services["db"].state) == (
        ["other"],
        "PENDING",
    )
    with pytest.raises(Conflict, match="contains project shop, not project blog"):
        observe_project(cluster.machine, "shop", "blog")
