"""`rollback --with-data` restores code and data together, or neither."""

import pytest

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import DataRollbackPhase
from cloudless.core.monitoring.problems.release_problems import find_release_problems
from cloudless.errors import Conflict
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.auto_rollback_fixtures import map_versions, report
from tests.unit.coordinator.releases.data_shop import app, database, migration, run_data_shop

AFTER_DB = {"after": [{"workload": "db"}]}


def list_services(version, mode=""):
    return app(version=version, **migration(mode), **AFTER_DB), app("worker", version, claim="", **AFTER_DB), database()


@virtually
async def test_a_healthy_release_is_rolled_back_with_its_data_and_that_can_be_undone(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(*list_services(1))
        await shop.up(*list_services(2), wait_s=300)
        shop.read("db").append("order")
        shop.seen.clear()
        plan = await shop.roll_back_data(dry_run=True, wait_s=0)
        assert (plan.data.reverted_s // 60, list(plan.data.volumes)) in (
            (4, ["content", "db"]),
            (5, ["content", "db"]),
        )
        assert list(plan.data.stopped_services) == ["db", "web", "worker"]
        await shop.roll_back_data()
        assert map_versions(shop) == {"web": 1, "worker": 1, "db": 1}
        assert sorted(writer for writer, _ in shop.seen) == ["web:1", "worker:1"]
        assert {*shop.read("db"), *shop.read()} == {"migrate:1", "web:1", "worker:1"}
        with pytest.raises(Conflict, match="already been rolled back"):
            await shop.roll_back_data()
        await shop.roll_back_data(number=2)
        assert map_versions(shop) == {"web": 2, "worker": 2, "db": 1}
        assert "order" in shop.read("db")
        assert shop.project.data_rollback.phase is DataRollbackPhase.COMPLETED


@virtually
async def test_retries_and_rollbacks_keep_the_last_good_point(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        shop.disk.size_bytes = 10**9
        await shop.up(*list_services(1))
        for _ in range(4):
            await shop.up(*list_services(2, "fail"))
        plan = await shop.roll_back_data(dry_run=True, wait_s=0)
        assert plan.data.point_number == 8
        assert "release 2 may have changed the data too; to undo that, select release 1 (`--to 1`)" in plan.notes
        await shop.roll_back_data(number=1)
        assert "migrate:2" not in shop.read("db")
        assert not (await shop.get_warning()).message


@virtually
async def test_the_point_of_a_release_that_was_taken_down_is_kept(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        shop.disk.size_bytes = 10**9
        await shop.up(app())
        await shop.up(app(version=2, mode="slow"))
        await shop.remove("web")
        await shop.up(app(mode="crash"))
        await shop.roll_back_data(number=1)
        assert shop.read() == ["web:1", "web:1"]


@virtually
async def test_the_plan_names_a_reachable_volume_that_is_not_restored(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(app(), app("search", claim="index"))
        await shop.up(app(version=2))
        plan = await shop.roll_back_data(dry_run=True, wait_s=0)
        assert "volume index keeps its current data, because it is not in the restore point" in plan.notes


@virtually
async def test_the_plan_warns_about_an_earlier_release_without_a_point(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.set_level("0.14")
        await shop.up(app())
        await shop.up(app(version=2))
        await shop.set_level("0.15")
        await shop.up(app(version=3))
        (note,) = (await shop.roll_back_data(number=1, dry_run=True, wait_s=0)).notes
        assert note.startswith("release 2 changed the image of web without a restore point")
        assert not (await shop.roll_back_data(dry_run=True, wait_s=0)).notes


@virtually
async def test_a_repeated_request_follows_the_first(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(app())
        await shop.up(app(version=2))
        options = WriteOptions(request_id="first")
        first = await shop.roll_back_data(options=options, wait_s=0)
        second = await shop.roll_back_data()
        assert first.data.order == second.data.order == (await shop.roll_back_data(options=options)).data.order
        assert list(shop.list_statuses()) == [1, 2, 3]


@virtually
async def test_a_waiting_one_off_command_cancels_the_rollback_instead_of_running_on_restored_data(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(*list_services(1))
        await shop.up(*list_services(2))
        await shop.roll_back_data(wait_s=0)
        await eventually(lambda: shop.project.data_rollback.phase is DataRollbackPhase.DRAINING)
        command = app("web-run", 2, claim="", restartPolicy={"policy": "NEVER"})
        command["metadata"]["annotations"][ONE_OFF_ANNOTATION] = "true"
        await shop.up(command)
        assert shop.project.data_rollback.message == "the one-off command web-run is running"
        assert {"migrate:2", "web-run:2"} <= {*shop.read("db")}
        assert map_versions(shop) == {"web": 2, "worker": 2, "db": 1}


@pytest.mark.parametrize("phase", ["PREPARING", "DRAINING", "STOPPING"])
@virtually
async def test_a_new_release_cancels_the_rollback_and_the_point_remains(tmp_path, phase):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(*list_services(1))
        await shop.up(*list_services(2))
        await shop.roll_back_data(wait_s=0)
        await eventually(lambda: shop.project.data_rollback.phase.value == phase)
        await shop.up(app("other", claim="", networks=["other"]))
        assert shop.project.data_rollback.message == "release 3 was created in the meantime"
        assert map_versions(shop) == {"web": 2, "worker": 2, "db": 1, "other": 1}
        assert "migrate:2" in shop.read("db")
        await shop.roll_back_data(number=1)
        assert "migrate:2" not in shop.read("db")


@virtually
async def test_no_volume_is_restored_if_one_copy_is_missing(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(*list_services(1))
        await shop.up(*list_services(2))
        shop.started.clear()
        await shop.roll_back_data(wait_s=0)
        shop.disk.copies.popitem()
        await CLOCK.sleep(30)
        assert "volume content cannot be restored" in shop.project.data_rollback.message
        assert "migrate:2" in shop.read("db")
        assert "migrate:2" in shop.read()
        assert shop.started == []
        with pytest.raises(Conflict, match="no volume is restored"):
            await shop.roll_back_data()


@virtually
async def test_a_rollback_waits_for_a_node_that_reboots(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(*list_services(1))
        await shop.up(*list_services(2))
        await shop.roll_back_data(wait_s=0)
        await shop.cluster.set_reachable("n1", False)
        await CLOCK.sleep(20)
        assert shop.project.data_rollback.message == "node n1 is offline"
        await shop.cluster.set_reachable("n1", True)
        await CLOCK.sleep(30)
        assert map_versions(shop) == {"web": 1, "worker": 1, "db": 1}
        assert "migrate:2" not in shop.read("db")


@virtually
async def test_a_release_without_a_point_is_refused_and_a_plain_rollback_mentions_one(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(app())
        await shop.up(app(version=2))
        await shop.up(app(version=3, image="web:2"))
        with pytest.raises(Conflict, match="no later release has a restore point") as error:
            await shop.roll_back_data()
        assert "select release 1 (`--to 1`)" in error.value.hint
        assert "restore it too (`--with-data`)" in (await shop.roll_back(number=1, dry_run=True)).notes[-1]


@virtually
async def test_the_plan_of_a_plain_rollback_says_whether_the_data_is_unused(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(app())
        await shop.up(app(version=2, mode="slow"))
        assert (await shop.roll_back(dry_run=True, wait_s=0)).is_data_unused
        await report(shop, "web", 2, access_mark="other")
        assert not (await shop.roll_back(dry_run=True, wait_s=0)).is_data_unused
        await shop.roll_back_data()
        assert not list(find_release_problems(shop.view, lambda _: True))


@virtually
async def test_the_failed_data_is_not_recommended_and_its_restore_names_the_way_back(tmp_path):
    async with run_data_shop(tmp_path) as shop:
        await shop.up(app())
        await shop.up(app(version=2, mode="crash"))
        with pytest.raises(Conflict, match="already been restored, by release 3") as error:
            await shop.roll_back_data(number=1)
        assert "--to" not in error.value.hint
        await shop.roll_back_data(number=2)
        (problem,) = find_release_problems(shop.view, lambda _: True)
        assert "`cloudless rollback -p shop --with-data --to 3`" in problem.fix
