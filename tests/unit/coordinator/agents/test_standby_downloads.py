"""The node of a standby receives the downloads, logins and artifact access of the workloads that would move to it."""

from dataclasses import replace

from cloudless.coordinator.api.artifacts.artifacts import _may_download
from cloudless.core import keys
from cloudless.core.model import FailoverMode, Placement, Volume, VolumeProtection, VolumeRecord, VolumeStandby
from cloudless.core.volumes.downloads import list_standby_downloads
from tests.harness.builders import DOCKER, build_node, build_workload
from tests.harness.virtual_time import virtually
from tests.unit.agent.probes_fixtures import build_task
from tests.unit.coordinator.agents.sessions_fixtures import Agent, with_logins
from tests.unit.core.monitoring.what_if.scenario import DATA, with_database
from tests.unit.core.orchestration.prefetch_fixtures import build_download_report


def test_only_the_standby_node_may_download_the_files_of_the_group():
    folder = Volume(name="conf", mount_path="/conf", folder="conf", folder_digest="d1")
    scenario = with_database(executor=DOCKER, image="db:1", volumes=(DATA, folder), placement=Placement(group="shop"))
    scenario.deploy("app", executor=DOCKER, image="app:1", placement=Placement(group="shop"))
    scenario.deploy("unrelated", executor=DOCKER, image="unrelated:1")
    scenario.protect()
    scenario.update_workload("db", image="db:2")
    view = scenario.machine
    assert {item.image or item.folder for item in list_standby_downloads(view, "h2")} == {
        "app:1",
        "db:1",
        "db:2",
        "conf",
    }
    assert _may_download(view, "h2", "default", "d1")
    assert not _may_download(view, "h2", "other", "d1")
    assert not _may_download(view, "h3", "default", "d1")


@virtually
async def test_the_login_precedes_the_download_and_both_end_with_the_standby():
    async with with_logins(ghcr=b"secret") as (cluster, sessions):
        messages = sessions.Session(Agent(sessions, "n2")._words(), None)

        async def receive(body):
            while not (message := await anext(messages)).HasField(body):
                pass
            return getattr(message, body)

        assert not (await receive("assignments")).standby_downloads
        workload = build_workload("db", executor=DOCKER, image="ghcr.io/team/db", volumes=(DATA,))
        standby = VolumeStandby(namespace="default", name="data", source_id="v1", node_id="n2")
        await cluster.put(keys.workload("default", "db"), workload)
        await cluster.put(keys.volume("default", "data"), VolumeRecord(namespace="default", name="data", id="v1"))
        await cluster.put(keys.volume_standby("default", "data"), standby)
        assert [login.password for login in (await receive("registries")).logins] == ["secret"]
        assert [item.image for item in (await receive("assignments")).standby_downloads] == ["ghcr.io/team/db"]
        await cluster.put(keys.volume_standby("default", "data"), replace(standby, node_id="n3"))
        assert not (await receive("registries")).logins
        assert not (await receive("assignments")).standby_downloads
        await messages.aclose()


@virtually
async def test_the_next_node_of_a_task_downloads_its_image_until_the_move_is_canceled():
    async with with_logins(ghcr=b"secret") as (cluster, sessions):
        messages = sessions.Session(Agent(sessions, "n2")._words(), None)

        async def receive_images():
            while not (message := await anext(messages)).HasField("assignments"):
                pass
            return [item.image for item in message.assignments.standby_downloads]

        assert await receive_images() == []
        task = replace(build_task(executor=DOCKER, image="ghcr.io/team/db"), next_node_id="n2")
        await cluster.put(keys.task_desired(task.id), task)
        assert await receive_images() == ["ghcr.io/team/db"]
        await cluster.put(keys.task_desired(task.id), replace(task, next_node_id=""))
        assert await receive_images() == []
        await messages.aclose()


@virtually
async def test_the_primary_is_informed_while_the_node_of_its_standby_downloads():
    async with with_logins(ghcr=b"secret") as (cluster, sessions):
        view, messages = cluster.replica.machine, sessions.Session(Agent(sessions, "n1")._words(), None)

        async def receive_flag():
            while not (message := await anext(messages)).HasField("assignments"):
                pass
            return message.assignments.is_standby_downloading

        async def report(state):
            info = build_node("n2", downloads=build_download_report(view, "n2", state))
            await cluster.put(keys.node_info("n2"), info)

        assert not await receive_flag()
        await report("pending")
        protection = VolumeProtection(failover=FailoverMode.AUTO)
        volume = VolumeRecord(namespace="default", name="data", id="v1", node_id="n1", protection=protection)
        standby = VolumeStandby(namespace="default", name="data", source_id="v1", node_id="n2")
        workload = build_workload("db", executor=DOCKER, image="db:1", volumes=(DATA,))
        await cluster.put(keys.workload("default", "db"), workload)
        await cluster.put(keys.volume("default", "data"), volume)
        await cluster.put(keys.volume_standby("default", "data"), standby)
        assert await receive_flag()
        for state, is_downloading in (("failed", False), ("pending", True), ("completed", False)):
            await report(state)
            assert await receive_flag() == is_downloading
        await messages.aclose()
