"""Requests, manifests, problems, events and metrics of protected volumes, with the real standby controller."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.protection import ProjectProtectionHandlers
from cloudless.coordinator.api.volumes.data_loss_warnings import find_spec_warnings
from cloudless.coordinator.monitoring.problems.route_dns_check import RouteDnsCheck
from cloudless.core import keys
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.standby_problems import find_standby_problems
from cloudless.core.volumes.standby_state import find_standby
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1.project_protection_pb2 import CheckProtectionRequest, ProtectProjectRequest
from tests.harness.builders import build_node
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, LOG, MANUAL, NAME
from tests.unit.coordinator.standbys.protection_api_fixtures import serving
from tests.unit.core.protection.project import build_members

DECLARED = DATA | {"protect": {"failover": "auto"}}


async def remove_btrfs(cluster, node_id):
    cluster.pools.offline.add(node_id)
    info = replace(
        cluster.view.nodes[node_id].info,
        capabilities=tuple(name for name in build_node(node_id).capabilities if name != "protect-volumes"),
        unable={"protect-volumes": "btrfs is not installed"},
    )
    await cluster.cluster.put(keys.node_info(node_id), info)
    await eventually(lambda: cluster.view.nodes[node_id].info == info)


@virtually
async def test_protect_covers_the_group_and_states_its_guarantees():
    async with serving(volumes=(DATA, LOG)) as (cluster, api):
        plan = await api.call("ProtectVolume", failover="FAILOVER_MODE_AUTO", dry_run=True)
        assert (plan.standby_node_id, plan.downtime_s, plan.max_loss_s) == ("n3", 30, 84)
        assert plan.restarted_task_ids == list(cluster.cluster.wanted())
        assert cluster.group.protection is None
        for _ in range(2):
            response = await api.call("ProtectVolume", failover="FAILOVER_MODE_AUTO", options={"request_id": "once"})
            assert not response.unchanged
        assert [record.protection for record in cluster.group.records] == [AUTO, AUTO]
        assert list(api.list_problems()) == ["volume-standby-incomplete"]
        await api.wait_for_event("VolumeStandbyReady")
        standby = await api.get_standby()
        assert (standby.state, standby.node_id, standby.group) == ("READY", "n3", [NAME, "web.log.0"])
        assert not api.list_problems()
        assert (await api.call("ProtectVolume")).unchanged
        assert not (await api.call("ProtectVolume", interval_s=300)).restarted_task_ids
        assert cluster.group.protection == replace(AUTO, interval_s=300, max_lag_s=600)
        assert len((await api.call("UnprotectVolume")).volumes) == 2
        assert not (await api.call("UnprotectVolume")).volumes


@virtually
async def test_invalid_requests_change_nothing():
    async with serving() as (cluster, api):
        for field, value in (
            ("interval_s", 0),
            ("interval_s", float("nan")),
            ("max_lag_s", 15),
            ("stop_after_s", 9),
            ("failover", 7),
        ):
            with pytest.raises(InvalidSpec, match=field):
                await api.call("ProtectVolume", **{field: value})
        with pytest.raises(NotFound):
            await api.call("ProtectVolume", "missing")
        assert cluster.group.protection is None


@virtually
async def test_a_node_without_btrfs_is_refused_with_the_reason_and_the_alternative():
    async with serving() as (cluster, api):
        await remove_btrfs(cluster, "n1")
        for request in (api.call("ProtectVolume"), cluster.apply("v1", volumes=[DECLARED])):
            with pytest.raises(Conflict, match="btrfs is not installed") as raised:
                await request
            assert "cloudless backup enable" in raised.value.hint
        await cluster.protect(MANUAL)
        assert (await api.get_standby()).state == "BROKEN"


@virtually
async def test_a_manual_failover_needs_a_confirmation_and_is_listed_until_it_is_acknowledged():
    async with serving(MANUAL, (DATA, LOG)) as (cluster, api):
        await cluster.set_online("n1", False)
        await api.wait_for_event("VolumePrimaryDown")
        problems = api.list_problems("")
        assert problems["volume-primary-down"].causes == ("node-offline/n1",)
        for kind in ("node-offline", "workload-waiting", "volume-primary-down"):
            assert "cloudless volume failover" in problems[kind].fix
            assert "automatic" not in problems[kind].fix
        assert "If you cannot wait" in problems["workload-waiting"].fix
        assert (await api.call("FailOverVolume", dry_run=True)).needs_confirmation
        with pytest.raises(Conflict, match="may still write"):
            await api.call("FailOverVolume")
        for _ in range(2):
            response = await api.call("FailOverVolume", host_is_off=True, options={"request_id": "once"})
            await cluster.wait_for_standby("n2")
            assert (response.order, response.to_node_id) == (cluster.volume.switch.order, cluster.volume.node_id)
        await api.call("UnprotectVolume")
        assert len(api.list_problems()["volume-failed-over"].volumes) == 2
        assert not list(find_standby_problems(cluster.view, 0, lambda namespace: False, []))
        assert api.read_metric("volume_failovers_unacknowledged") == 2
        assert len((await api.call("AcknowledgeFailover", "web.log.0")).volumes) == 2
        assert not api.list_problems()


@virtually
async def test_a_broken_or_lagging_standby_appears_in_events_problems_and_metrics():
    async with serving(MANUAL) as (cluster, api):
        cluster.pools.failing.add("capture")
        await api.wait_for_event("VolumeStandbyBroken")
        assert "the pool is full" in api.list_problems()["volume-standby-broken"].message
        assert not list(find_standby_problems(cluster.view, 0, lambda namespace: False, []))
        cluster.pools.failing.clear()
        await api.wait_for_event("VolumeStandbyReady")
        assert api.read_metric("volume_standby_ready") == {("default", NAME): 1}
        cluster.pools.delay_s = 100
        await api.wait_for_event("VolumeStandbyLagging")
        assert list(api.list_problems()) == ["volume-standby-lagging"]
        assert api.read_metric("volume_standby_ready") == {("default", NAME): 0}
        assert api.read_metric("volume_standby_lag_seconds")["default", NAME] > 60


@virtually
async def test_a_suspended_failover_is_a_problem_although_the_standby_is_current():
    async with serving(AUTO) as (cluster, api):
        assert not api.list_problems()
        await cluster.set_online("n2", False)
        await cluster.cluster.put(keys.node_info("n2"), replace(cluster.view.nodes["n2"].info, stale=True))
        await CLOCK.sleep(1)
        assert "node n2 has not reported" in api.list_problems()["volume-failover-suspended"].message


@virtually
async def test_a_full_disk_does_not_absorb_the_notification_of_a_suspended_failover():
    async with serving(AUTO) as (cluster, _):
        cluster.pools.failing.add("transfer")
        full = build_problem("pool-full", "n3", "full", "", severity="error")
        for is_suspended in (False, True):
            await CLOCK.sleep(35)
            (problem,) = find_standby_problems(cluster.view, CLOCK.wall_ms(), bool, [full])
            assert ("failover is suspended" in problem.message, not problem.causes) == (is_suspended, is_suspended)


@virtually
async def test_the_advice_after_a_failover_does_not_refer_to_a_wiped_disk():
    async with serving(AUTO) as (cluster, api):
        await cluster.set_online("n1", False)
        await cluster.wait_for_task("n3")
        assert "exist only in the copy on node n1" in api.list_problems()["volume-failed-over"].fix
        await cluster.cluster.put(
            keys.node_info("n1"), replace(cluster.view.nodes["n1"].info, agent_id="new", volumes=())
        )
        await CLOCK.sleep(1)
        assert "no longer available" in api.list_problems()["volume-failed-over"].fix


@virtually
async def test_the_first_task_of_a_declared_volume_is_fenced_and_uses_the_pool():
    async with serving(volumes=(DECLARED, LOG)) as (cluster, _):
        (task,) = cluster.view.tasks.values()
        assert task.desired.fence is not None
        assert set(task.desired.protected_volume_ids) == set(cluster.group.ids)
        for node_id in ("n2", "n3"):
            await remove_btrfs(cluster, node_id)
        await cluster.apply("v1", volumes=[DECLARED, LOG], replicas=2)
        await eventually(lambda: list(cluster.cluster.wanted().values()) == ["n1", "n1"])


@virtually
async def test_a_manifest_adds_protection_but_only_commands_weaken_it():
    async with serving(volumes=(DATA, LOG)) as (cluster, api):
        await cluster.apply("v1", volumes=[DECLARED, LOG])
        await api.wait_for_event("VolumeStandbyReady")
        await cluster.wait_for_task("n1")
        tasks = cluster.cluster.wanted()
        for method, fields in (("UnprotectVolume", {}), ("ProtectVolume", {"failover": "FAILOVER_MODE_MANUAL"})):
            with pytest.raises(Conflict, match="service web declares it"):
                await api.call(method, "web.log.0", **fields)
        for mount in (DATA, DATA | {"protect": {"interval": "5m"}}):
            await cluster.apply("v1", volumes=[mount, LOG])
            await CLOCK.sleep(5)
            assert (cluster.group.protection, cluster.cluster.wanted()) == (AUTO, tasks)
        await api.call("ProtectVolume", failover="FAILOVER_MODE_MANUAL")
        assert cluster.group.protection == replace(MANUAL, interval_s=300, max_lag_s=600)


@virtually
async def test_a_manifest_that_would_weaken_the_protection_causes_a_warning():
    async with serving(volumes=(DECLARED,)) as (cluster, api):
        await api.wait_for_event("VolumeStandbyReady")
        (workload,) = cluster.view.workloads.values()

        def list_warnings(protect):
            spec = workload.record.spec
            changed = replace(spec, volumes=(replace(spec.volumes[0], protect=protect),))
            return list(find_spec_warnings(cluster.view, workload.record, changed, ()))

        assert list_warnings(replace(AUTO, interval_s=5)) == []
        assert list_warnings(None) == [
            "volume web.data.0 keeps its standby until you run `cloudless volume unprotect web.data.0`"
        ]
        (warning,) = list_warnings(MANUAL)
        assert "`cloudless volume protect web.data.0 --failover manual`" in warning


@virtually
async def test_the_problems_announce_an_automatic_failover_only_while_it_is_possible():
    async with serving(AUTO) as (cluster, api):
        await cluster.set_online("n1", False)
        await api.wait_for_event("VolumePrimaryDown")
        await CLOCK.sleep(2)
        for kind in ("workload-waiting", "volume-primary-down"):
            assert "will fail over to node n3 automatically" in api.list_problems("")[kind].fix
        await cluster.set_online("n3", False)
        await CLOCK.sleep(2)
        assert api.list_problems("")["volume-primary-down"].fix == "Repair node n1 to keep all data."


@virtually
async def test_the_first_copy_is_not_reported_as_older_than_it_is():
    async with serving(AUTO) as (cluster, _):
        await CLOCK.sleep(2)
        assert find_standby(cluster.view, cluster.volume).age_ms < 2_000


@virtually
async def test_a_protected_project_remembers_its_exclusions():
    async def plan_inline(view, cost, actor, plan):
        return plan(view)

    async with serving() as (cluster, api):
        members = SimpleNamespace(views=lambda: build_members(("n1", "n2", "n3")))
        context = SimpleNamespace(
            access=api.access, dialer=None, members=members, planner=SimpleNamespace(make=plan_inline)
        )
        context.dns_check = RouteDnsCheck(clock=CLOCK, get_view=lambda: cluster.view)
        handlers = ProjectProtectionHandlers(context)
        with pytest.raises(NotFound):
            await handlers.ProtectProject(ProtectProjectRequest(namespace="a/b"), None)
        plan = await handlers.ProtectProject(ProtectProjectRequest(dry_run=True), None)
        assert (plan.standbys[0].action, plan.backup_volumes, plan.max_loss_s) == ("protect", [NAME], 84)
        request = ProtectProjectRequest(exclude=[NAME], options={"request_id": "once"})
        for repeated in (request, request, ProtectProjectRequest()):
            assert (await handlers.ProtectProject(repeated, None)).standbys[0].action == "skip"
        assert "is excluded" in (await handlers.CheckProtection(CheckProtectionRequest(), None)).unprotected[0]
