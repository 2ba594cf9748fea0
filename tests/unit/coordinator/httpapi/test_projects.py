"""The project summaries of the HTTP API."""

from contextlib import asynccontextmanager
from dataclasses import replace

from cloudless import __version__
from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.coordinator.api.projects.handler import ProjectHandler
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.core import keys
from cloudless.core.model import BackupPolicy, ClusterRecord, RolloutPhase, RolloutRecord, VolumeRecord
from cloudless.core.model.run import Run, RunHistory, RunState, RunTrigger
from cloudless.core.versions import level_of
from tests.unit.coordinator.httpapi.serving import serving, stub
from tests.unit.coordinator.httpapi.visibility_fixtures import ADMIN, BOUND_VIEWER, As, manifest

CLUSTER = ClusterRecord(id="ours", feature_level=level_of(__version__))


@asynccontextmanager
async def serving_projects(authorizer=None):
    async with serving(authorizer) as served:
        access = StateAccess("c1", served.replica, None, None, SystemClock(), None)
        served.handlers["ListProjects"] = ProjectHandler(stub(access=access)).ListProjects
        await served.put(keys.CLUSTER, CLUSTER)
        yield served


async def apply(served, name="web", namespace="team-a", **spec):
    status, response, _ = await served.ask("PUT", "/v1/workloads", data=manifest(name, namespace, **spec))
    assert status == 200, response


async def list_projects(served, query=""):
    status, response, _ = await served.ask("GET", f"/v1/projects{query}")
    assert status == 200, response
    return {project["namespace"]: project for project in response["projects"]}


async def test_a_summary_follows_changes_and_contains_no_variables():
    async with serving_projects() as served:
        assert await list_projects(served) == {}
        for replicas in (1, 3):
            await apply(served, replicas=replicas, env={"A": "tiger"}, ports=[{"name": "http"}], ingress=["a.test"])
            project = (await list_projects(served))["team-a"]
            assert [(service["name"], service["desired"]) for service in project["services"]] == [("web", replicas)]
        assert [(route["url"], route["state"]) for route in project["routes"]] == [("https://a.test", "NO_PROXY")]
        assert "tiger" not in str(project)


async def test_projects_are_paginated_and_limited_to_the_namespaces_of_the_caller():
    authorizer = As(ADMIN)
    async with serving_projects(authorizer) as served:
        await apply(served, namespace="team-b")
        await apply(served, namespace="team-a")
        token = (await served.ask("GET", "/v1/projects?limit=1"))[1]["nextToken"]
        assert list(await list_projects(served, f"?pageToken={token}")) == ["team-b"]
        assert list(await list_projects(served, "?namespace=team-b")) == ["team-b"]
        assert (await served.ask("GET", "/v1/projects?limit=-1"))[1]["code"] == "invalid-spec"
        authorizer.caller = BOUND_VIEWER
        assert list(await list_projects(served)) == ["team-a"]
        assert await list_projects(served, "?namespace=team-b") == {}


async def test_a_volume_without_a_workload_is_listed_with_its_backup_schedule():
    async with serving_projects() as served:

        async def is_scheduled():
            (volume,) = (await list_projects(served))["shop"]["volumes"]
            assert volume["lastBackupAtMs"] == "0"
            return volume["backupsScheduled"]

        record = VolumeRecord(namespace="shop", name="data", id="v1", node_id="n1", agent_id="a1")
        await served.put(keys.volume("shop", "data"), record)
        assert not await is_scheduled()
        await served.put(keys.backup_policy("shop", ""), BackupPolicy(namespace="shop", enabled=True))
        assert await is_scheduled()
        await served.put(keys.CLUSTER, replace(CLUSTER, automation_paused=True))
        assert not await is_scheduled()


async def test_only_a_failure_of_the_latest_rollout_is_reported():
    async with serving_projects() as served:
        await apply(served)
        await apply(served, args=["2"])
        record = served.replica.machine.workloads["team-a", "web"].record
        rollout = RolloutRecord(
            namespace="team-a",
            workload="web",
            generation=2,
            workload_uid=record.uid,
            rollout=record.rollout_generation,
            phase=RolloutPhase.FAILED,
            reason="crashed",
        )
        await served.put(keys.rollout("team-a", "web"), rollout)
        assert (await list_projects(served))["team-a"]["services"][0]["rolloutFailure"] == "crashed"
        await apply(served, args=["3"])
        assert "rolloutFailure" not in (await list_projects(served))["team-a"]["services"][0]


async def test_a_failed_manual_run_is_reported_until_another_version_is_deployed():
    async with serving_projects() as served:
        await apply(served)
        record = served.replica.machine.workloads["team-a", "web"].record
        run = Run(number=1, trigger=RunTrigger.MANUAL, state=RunState.FAILED, rollout=record.rollout_generation)
        history = RunHistory(namespace="team-a", workload="web", workload_uid=record.uid, runs=(run,))
        await served.put(keys.runs("team-a", "web"), history)
        assert (await list_projects(served))["team-a"]["services"][0]["lastRunFailed"]
        await apply(served, args=["2"])
        assert not (await list_projects(served))["team-a"]["services"][0]["lastRunFailed"]
