"""The data of a lost volume can be restored, and the status is truthful at every step."""

import pytest

from cloudless import __version__
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, HeldVolume, Rollout, TaskState, Volume
from cloudless.core.monitoring.problems.catalog import degrades_health
from cloudless.core.orchestration import explain_workload
from cloudless.core.orchestration.restart_backoff import EXIT_MESSAGE_MAX, describe_exit
from cloudless.core.versions import level_of
from cloudless.core.volumes.imports import build_import_directory, record_import, require_new
from cloudless.core.volumes.lifecycle_operations import delete, release
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.core.volumes.write_conflicts import Holder, describe_block
from cloudless.errors import AlreadyExists
from tests.architecture.tree import ROOT
from tests.unit.core.monitoring.problems.shop import Shop, claim

DATA = ("shop", "db-data")
UNAVAILABLE = (
    "the task's volumes are unavailable: they are on a disk that this node no longer uses (the agent ID has changed) "
    "(to start the task with new, empty volumes, run `cloudless volume release`)"
)


class Recovery(Shop):
    """The shop with only its database, and the commands that restore the database's volume."""

    def __init__(self):
        super().__init__()
        self.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level_of(__version__)))
        self.scale(0, "backup")
        self.commit(delete(self.view, "shop", "backups", self.now_ms).change)

    def commit(self, change):
        assert not self.cluster.commit([change])
        self.settle()

    def settle(self):
        self.now_ms += 2_000
        self.schedule()
        for task in list(self.view.tasks.values()):
            if not task.wanted and not task.ended and task.desired.node_id in self.view.nodes:
                self.cluster.report(task.id, TaskState.STOPPED)
        self.schedule()

    def update(self, name, **spec):
        self.cluster.update_workload(name, "shop", **spec)
        self.settle()

    def scale(self, replicas, name="db"):
        self.update(name, replicas=replicas)

    def wipe_disk(self):
        self.update_node("h1", agent_id="new-disk")
        self.report("db", TaskState.FAILED, message=UNAVAILABLE, finished_at_ms=self.now_ms)
        self.settle()

    def remove_node(self, node_id="h1"):
        self.cluster.remove_node(node_id)
        self.settle()

    def release(self):
        """Release the volume. If the database then starts, its node reports the new volume."""
        self.commit(release(self.view, *DATA, self.now_ms))
        record = find_volume(self.view, *DATA).record
        if record.node_id:
            self.start_tasks()
            self.store_copy(record.node_id, record.id)

    def store_copy(self, node_id, volume_id):
        directory = HeldVolume(id=volume_id, namespace="shop", name="db-data", created_at_ms=self.now_ms)
        self.update_node(node_id, volumes=(directory,))

    def restore_archive(self):
        """Run the commands of the guide for replacing a lost host, and return the ID of the imported volume."""
        self.scale(0)
        self.commit(delete(self.view, *DATA, self.now_ms).change)
        directory = build_import_directory(self.view, *DATA, "r1", self.now_ms)
        self.commit(record_import(self.view, directory, "h3", "disk-h3"))
        self.scale(1)
        return directory.id

    def explain(self):
        return explain_workload(self.view, "shop", "db", self.now_ms)


@pytest.fixture
def shop():
    return Recovery()


def test_the_guide_lists_the_commands_that_these_tests_run():
    guide = (ROOT / "docs" / "guides" / "recovery.md").read_text(encoding="utf-8")
    assert "scale shop/web 0\ncloudless volume delete shop/uploads\ncloudless volume import shop/" in guide


@pytest.mark.parametrize("released", ["no", "while scaled down", "and started empty"])
@pytest.mark.parametrize("lose_host", [Recovery.wipe_disk, Recovery.remove_node])
def test_an_archive_can_be_restored_whether_or_not_the_volume_was_released(shop, lose_host, released):
    lose_host(shop)
    if released == "while scaled down":
        shop.scale(0)
    if released != "no":
        shop.release()
    volume_id = shop.restore_archive()
    assert shop.task("db").desired.volume_ids == {"db-data": volume_id}
    shop.start_tasks()
    assert shop.problems() == {}


def leave_copy(shop):
    shop.scale(0)
    shop.commit(delete(shop.view, *DATA, shop.now_ms).change)
    shop.store_copy("h2", "leftover")
    shop.scale(1)


def test_a_failed_import_names_the_volume_and_advises_scaling_down_before_the_deletion(shop):
    for message in ("volume shop/db-data already exists", "node h2 has a leftover copy of volume shop/db-data"):
        with pytest.raises(AlreadyExists, match=message) as raised:
            require_new(shop.view, build_import_directory(shop.view, *DATA, "r1", shop.now_ms))
        command = "delete" if "exists" in message else "release"
        assert raised.value.hint.index("scale") < raised.value.hint.index(f"volume {command} shop/db-data")
        if "exists" in message:
            leave_copy(shop)


def test_a_leftover_copy_is_a_problem_immediately(shop):
    leave_copy(shop)
    (problem,) = shop.problems().values()
    assert (problem.id, degrades_health(problem)) == ("workload-waiting/shop/db", True)
    assert problem.message.startswith("shop/db cannot start a task: node h2 has a leftover copy of volume shop/db-data")
    assert "scale it to 0 first" in problem.fix
    shop.scale(0)
    assert shop.problems() == {}


def test_a_newer_copy_is_a_problem_once_it_blocks_a_task(shop):
    shop.store_copy("h2", "newer")
    assert shop.problems() == {}
    shop.scale(0)
    shop.scale(1)
    assert "on node h2 is newer than the volume on node h1" in shop.problems()["workload-waiting/shop/db"].message


def test_volumes_on_different_nodes_are_a_problem_immediately(shop):
    shop.add("files", on="h2", volumes=(claim("files"),))
    shop.add("report", volumes=(claim("db-data"), claim("files")))
    assert "but the container needs both" in shop.problems()["workload-waiting/shop/report"].message


def test_a_claim_whose_only_suitable_node_is_cordoned_is_a_problem_immediately(shop):
    shop.cluster.set_node_spec("h3", cordoned=True)
    shop.add("writer", on="h3", volumes=(claim("files"),))
    shop.add("reader", volumes=(claim("files"),))
    assert "must run on the same node" in shop.problems()["workload-unplaced/shop/reader"].message


def test_a_writer_of_a_network_drive_on_a_removed_node_is_a_problem_immediately(shop):
    drive = Volume(name="data", mount_path="/data", host_path="/mnt/nas/app", network_drive="/mnt/nas")
    shop.update_node("h3", capabilities=(*shop.view.nodes["h3"].info.capabilities, "mounts", "mount:/mnt/nas"))
    shop.add("nas", volumes=(drive,))
    shop.remove_node("h3")
    assert "may still be writing to volume" in shop.problems()["workload-waiting/shop/nas"].message


def test_a_second_database_server_is_a_problem_immediately(shop):
    shop.add("second", start=False, volumes=(claim("db-data"),))
    reason = describe_block(Holder("db-data", "db", 0), "PostgreSQL")
    shop.report("second", TaskState.BACKOFF, message=reason.message, reason_code=reason.code)
    assert "a second server would corrupt it" in shop.problems()["workload-waiting/shop/second"].message


def test_a_workload_that_waits_for_a_lost_disk_is_not_restarting(shop):
    shop.wipe_disk()
    assert shop.explain().lines[0] == "DEGRADED: 0 of 1 running"


def test_the_error_of_the_task_with_the_lost_volume_is_not_reported_after_the_import(shop):
    shop.update("db", rollout=Rollout(min_ready_s=10))
    shop.wipe_disk()
    assert "volumes are unavailable" in shop.explain().hindrances[-1]
    shop.restore_archive()
    assert shop.explain().hindrances == ()
    shop.start_tasks()
    assert (shop.explain().summary.ready, shop.explain().hindrances) == (1, ())


@pytest.mark.parametrize(
    ("message", "ending"), [(UNAVAILABLE, "has changed) (to …"), (f"cannot open /{'x' * 200}", "xxx…")]
)
def test_a_long_exit_message_is_truncated_between_words(shop, message, ending):
    shop.report("db", TaskState.BACKOFF, message=message)
    text = describe_exit(shop.task("db"))
    assert text.endswith(ending)
    assert len(text) <= EXIT_MESSAGE_MAX
