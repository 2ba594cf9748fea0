"""A real agent and Docker engine with an image that declares VOLUME, including data that release 0.3 has left."""

import asyncio
import contextlib
import json
import os
import signal
import stat
import subprocess
from dataclasses import replace

import pytest

from cloudless.agent.state.volumes import volume_path
from cloudless.core.model import ConfigFile, Desired, Volume
from tests.integration.earlier_release import unpack_shared
from tests.live_files import glob_live
from tests.processes.agent_docker_fixtures import ALWAYS, build_container, newest, start, state
from tests.processes.image_volumes_fixtures import IMAGE, PARENT, PATH, SUBDIRECTORY, import_image
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.docker]

RESTART_POLICY = replace(ALWAYS, backoff_s=0.02)
"""The backoff doubles with every crash, and these tests crash a task up to four times."""


class Node:
    """An agent, its engine, and the assignments that both coordinators send."""

    def __init__(self, agent, pair, daemon, client):
        self.agent, self.pair, self.daemon, self.docker = agent, pair, daemon, client
        self.tasks, self.level, self.revision = {}, "", 10
        for coordinator in pair:
            coordinator.on_primary = self._send

    def _send(self, stream):
        self.revision += 1
        stream.assign(*self.tasks.values(), revision=self.revision, feature_level=self.level)

    @property
    def stream(self):
        return next(coordinator for coordinator in self.pair if coordinator.has_primary).stream

    async def boot(self, release=None):
        self.level = "0.3" if release else "0.15"
        if self.agent.process is not None:
            await self.agent.end(signal.SIGKILL)
            await until(lambda: not any(coordinator.has_primary for coordinator in self.pair))
        self.agent.release = release
        start(self.agent, self.pair, self.daemon)
        await until(lambda: any(c.has_primary and "docker" in c.stream.infos[-1].executors for c in self.pair))

    def assign(self, *tasks):
        self.tasks |= {task.id: task for task in tasks}
        self._send(self.stream)

    def build(self, task_id, volume=None, **fields):
        if volume is not None:
            ids = {volume.name: "v1"} if volume.persistent else {}
            fields |= {"volumes": (volume,), "volume_ids": ids, "agent_id": self.stream.hello.info.agent_id}
        task = build_container(task_id, created_at_ms=int(task_id[1:]), restart_policy=RESTART_POLICY, **fields)
        return replace(task, spec=replace(task.spec, image=IMAGE))

    async def run(self, task_id, volume=None, **fields):
        """Stop the running tasks and start another, as an update does."""
        self.assign(*(replace(task, desired=Desired.STOPPED) for task in self.tasks.values()))
        await until(lambda: all(state(self.pair, other) == "STOPPED" for other in self.tasks))
        self.assign(self.build(task_id, volume, **fields))
        await until(lambda: state(self.pair, task_id) == "RUNNING")

    async def crash(self, task_id):
        attempt = self.report(task_id).attempt
        await asyncio.to_thread(self.docker.kill, f"cloudless-{task_id}-{attempt}")
        await until(lambda: self.report(task_id).attempt > attempt and state(self.pair, task_id) == "RUNNING")

    def report(self, task_id):
        return newest(self.pair, task_id)

    def sh(self, task_id, script):
        name = f"cloudless-{task_id}-{self.report(task_id).attempt}"
        return self.docker.exec_start(self.docker.exec_create(name, ["sh", "-c", script], workdir=PATH)).decode()

    def docker_volumes(self):
        return [volume["Name"] for volume in self.docker.volumes()["Volumes"] or ()]

    def image_volumes(self):
        return [held for held in self.stream.infos[-1].volumes if held.name == "web.image-volumes.0"]

    def directory(self, volume_id="v1"):
        return volume_path(self.agent.data_dir, volume_id)


@pytest.fixture
def node(docker_daemon, agent, pair):
    with contextlib.closing(docker_daemon.client()) as client:
        import_image(client)
        yield Node(agent, pair, docker_daemon, client)


@pytest.fixture(scope="module")
def release_0_3(tmp_path_factory):
    return unpack_shared(tmp_path_factory, "0.3.0")


async def upgrade_with_data(node, release, volume=None, **fields):
    """Let release 0.3 write a file to an anonymous volume, then replace its agent."""
    await node.boot(release)
    await node.run("t1", volume, **fields)
    node.sh("t1", "echo committed > rows; chown 999:998 rows; chmod 640 rows; ln -s rows link")
    await node.boot()
    await until(lambda: "is still stored in Docker volume" in node.report("t1").message)
    assert node.report("t1").attempt == 1


@pytest.mark.parametrize("kind", ["own", "claim", "sub-path", "host-path"])
async def test_a_path_inside_a_mount_is_stored_in_that_mount(node, tmp_path, kind):
    (tmp_path / "host").mkdir()
    volume, directory = {
        "own": (PARENT, node.directory()),
        "claim": (replace(PARENT, claim="db"), node.directory() / "data"),
        "sub-path": (replace(PARENT, claim="db", sub_path="part"), node.directory() / "data/part"),
        "host-path": (replace(PARENT, persistent=False, host_path=str(tmp_path / "host")), tmp_path / "host"),
    }[kind]
    await node.boot()
    await node.run("t1", volume)
    assert node.sh("t1", "echo committed > rows; stat -c '%u %a' .") == "999 750\n"
    await node.crash("t1")
    await node.run("t2", volume)
    assert node.sh("t2", "cat rows") == (directory / "data/rows").read_text() == "committed\n"
    assert (node.docker_volumes(), node.report("t2").message) == ([], "")


async def test_a_symlink_at_the_path_cannot_mount_a_directory_of_the_node(node):
    await node.boot()
    await node.run("t1", PARENT)
    (node.directory() / "data").rename(node.directory() / "moved")
    (node.directory() / "data").symlink_to("/etc")
    node.docker.kill("cloudless-t1-1")
    await until(lambda: "points outside the volume" in node.report("t1").message)


async def test_a_symlink_at_the_path_cannot_mount_another_part_of_a_claim(node):
    await node.boot()
    await node.run("t1", replace(PARENT, claim="db", sub_path="part"))
    (node.directory() / "data/part/data").rename(node.directory() / "data/other")
    (node.directory() / "data/part/data").symlink_to("../other")
    node.docker.kill("cloudless-t1-1")
    await until(lambda: "points outside the volume" in node.report("t1").message)


async def test_an_uncovered_path_survives_restarts_and_the_status_says_that_an_update_discards_it(node):
    await node.boot()
    await node.run("t1")
    assert node.report("t1").ephemeral_paths == [PATH]
    assert f"the data in {PATH} will be lost when the workload is updated" in node.report("t1").message
    node.sh("t1", "echo committed > rows")
    for _ in range(3):  # the first container is removed at the third attempt
        await node.crash("t1")
    await node.boot()
    await node.crash("t1")
    assert node.sh("t1", "cat rows") == "committed\n"
    await node.run("t2")
    assert node.sh("t2", "ls") == ""
    del node.tasks["t1"]
    node.assign()
    await until(lambda: len(node.docker_volumes()) == 1)


@pytest.mark.parametrize(
    "volume", [PARENT, replace(PARENT, mount_path=PATH), replace(PARENT, mount_path=PATH, claim="db")]
)
async def test_a_persistent_volume_that_is_added_takes_over_the_data(node, volume):
    import_image(node.docker, files=["seed"])
    await node.boot()
    await node.run("t1")
    node.sh("t1", "echo committed > rows")
    await node.run("t2", volume)
    assert (node.sh("t2", "cat rows"), node.report("t2").message) == ("committed\n", "")
    assert [path.read_text() for path in node.directory().rglob("rows")] == ["committed\n"]


async def test_a_compose_service_keeps_the_path_in_an_image_volume_and_reports_a_database(node):
    await node.boot()
    await node.run("t1", keeps_image_volumes=True)
    assert node.sh("t1", "echo 15 > PG_VERSION; stat -c '%u %a' .") == "999 750\n"
    await until(lambda: [held.database for held in node.image_volumes()] == ["PostgreSQL"])
    for coordinator in node.pair:
        coordinator.reports.clear()
    await node.boot()
    await until(lambda: node.report("t1").declared_paths == [PATH])
    await node.run("t2", keeps_image_volumes=True)
    assert node.report("t2").declared_paths == [PATH]
    assert (node.sh("t2", "cat PG_VERSION"), node.docker_volumes()) == ("15\n", [])

    node.assign(node.build("t3", keeps_image_volumes=True))
    await until(lambda: "is in use by task t2; waiting for that task to stop" in node.report("t3").message)
    node.assign(replace(node.tasks["t2"], desired=Desired.STOPPED))
    await until(lambda: state(node.pair, "t3") == "RUNNING")


@pytest.mark.parametrize("is_replaced", [False, True])
@pytest.mark.parametrize("compose", [False, True])
async def test_data_of_an_earlier_release_is_migrated_when_its_task_restarts(node, release_0_3, compose, is_replaced):
    fields = {"keeps_image_volumes": True} if compose else {"volume": PARENT}
    await upgrade_with_data(node, release_0_3, **fields)
    assert len(node.docker_volumes()) == 1
    assert glob_live(node.agent.data_dir, "**/rows") == []
    if is_replaced:
        await node.run("t2", **fields)
        del node.tasks["t1"]
        node.assign()
    else:
        await node.crash("t1")
    (task_id,) = node.tasks
    directory = node.directory(node.image_volumes()[0].id) / SUBDIRECTORY if compose else node.directory() / "data"
    assert (directory / "rows").read_text() == "committed\n"
    assert node.sh(task_id, "cat link; stat -c '%u:%g %a' rows .") == "committed\n999:998 640\n999:999 750\n"
    assert node.report(task_id).message == ""
    await node.crash(task_id)
    await until(lambda: node.docker_volumes() == [])
    assert node.sh(task_id, "cat rows") == "committed\n"


async def test_data_of_a_task_that_release_0_3_had_replaced_never_reappears(node, release_0_3):
    await node.boot(release_0_3)
    for task_id in ("t1", "t2"):
        await node.run(task_id, PARENT)
        node.sh(task_id, f"echo {task_id} > rows")
    await node.boot()
    for _ in range(2):
        await node.crash("t2")
    await until(lambda: len(node.docker_volumes()) == 1 and not list(node.agent.data_dir.glob("docker-volumes/*")))
    await node.boot()
    await node.crash("t2")
    assert node.sh("t2", "cat rows") == "t2\n"


async def test_a_migration_does_not_overwrite_its_destination(node, release_0_3):
    await upgrade_with_data(node, release_0_3, PARENT)
    (node.directory() / "data/rows").write_text("other\n")
    await node.crash("t1")
    assert (node.sh("t1", "cat rows"), (node.directory() / "data/rows").read_text()) == ("committed\n", "other\n")
    assert f"because directory {node.directory()}/data on the node is not empty" in node.report("t1").message


async def test_a_migration_that_a_crash_interrupted_is_completed(node, release_0_3):
    await upgrade_with_data(node, release_0_3, PARENT)
    await until(lambda: list(node.agent.data_dir.glob("docker-volumes/*.json")))
    await node.agent.end(signal.SIGKILL)
    (entry,) = node.agent.data_dir.glob("docker-volumes/*.json")
    entry.write_text(json.dumps(json.loads(entry.read_text()) | {"phase": "installing"}))
    (node.directory() / "data/link").symlink_to("rows")
    node.agent.process = None
    await until(lambda: not any(coordinator.has_primary for coordinator in node.pair))
    await node.boot()
    await node.crash("t1")
    assert (node.directory() / "data/link").read_text() == node.sh("t1", "cat rows") == "committed\n"


async def test_data_of_a_compose_task_that_left_before_its_migration_becomes_a_copy(node, release_0_3):
    await upgrade_with_data(node, release_0_3, keeps_image_volumes=True)
    node.sh("t1", "echo 15 > PG_VERSION")
    node.tasks.clear()
    node.assign()
    await until(lambda: node.daemon.containers() == [])
    await until(lambda: [held.database for held in node.image_volumes()] == ["PostgreSQL"])
    adopted = {"volume_ids": {"image-volumes": node.image_volumes()[0].id}, "agent_id": node.stream.hello.info.agent_id}
    await node.run("t2", keeps_image_volumes=True, workload_uid="u2", **adopted)
    assert node.sh("t2", "cat rows") == "committed\n"


async def test_data_is_migrated_although_the_next_image_declares_another_path(node, release_0_3):
    await upgrade_with_data(node, release_0_3, PARENT)
    import_image(node.docker, declared="/var/lib/db")
    await node.run("t2", PARENT)
    assert (node.sh("t2", "cat rows"), node.report("t2").message) == ("committed\n", "")


async def test_the_newest_data_is_used_after_the_agent_was_downgraded_and_upgraded_again(node, release_0_3):
    await upgrade_with_data(node, release_0_3, PARENT)
    for _ in range(2):
        await node.crash("t1")
    await node.run("t2", PARENT)
    await node.boot(release_0_3)
    await node.crash("t2")
    node.sh("t2", "echo newer > rows")
    await node.boot()
    await node.crash("t2")
    assert node.sh("t2", "cat rows") == "newer\n"


async def test_other_workloads_on_a_claim_neither_take_its_unmigrated_data_nor_block_the_migration(node, release_0_3):
    claim = replace(PARENT, claim="db")
    await upgrade_with_data(node, release_0_3, claim)
    node.assign(node.build("t2", claim, workload="backup", workload_uid="u2"))
    await until(lambda: state(node.pair, "t2") == "RUNNING")
    assert node.sh("t2", "ls; touch scratch") == ""
    for task_id in ("t2", "t1"):
        await node.crash(task_id)
    assert (node.sh("t1", "ls"), node.report("t1").message) == ("link\nrows\n", "")


async def test_another_workload_gets_the_unmigrated_data_of_a_claim_whose_task_has_stopped(node, release_0_3):
    claim = replace(PARENT, claim="db")
    await upgrade_with_data(node, release_0_3, claim)
    await node.run("t2", claim, workload="one-off", workload_uid="u2")
    assert node.sh("t2", "cat rows") == "committed\n"
    await node.run("t3", claim)
    assert (node.sh("t3", "cat rows"), node.report("t3").message) == ("committed\n", "")


@pytest.mark.parametrize("fields", [{"keeps_image_volumes": True}, {"volume": PARENT}], ids=["compose", "mount"])
async def test_a_task_that_restarts_before_the_first_assignments_keeps_its_data(node, release_0_3, fields):
    await node.boot(release_0_3)
    await node.run("t1", **fields)
    node.sh("t1", "echo committed > rows")
    await node.agent.end(signal.SIGKILL)
    await until(lambda: not any(coordinator.has_primary for coordinator in node.pair))
    await asyncio.to_thread(node.docker.kill, "cloudless-t1-1")
    for coordinator in node.pair:
        coordinator.on_primary = lambda stream: None
    node.agent.process = None
    await node.boot()
    await until(lambda: node.report("t1").attempt == 2 and state(node.pair, "t1") == "RUNNING")
    assert node.sh("t1", "cat rows") == "committed\n"


async def test_a_second_replica_does_not_start_on_the_database_in_a_host_path(node, tmp_path):
    volume = replace(PARENT, persistent=False, host_path=str(tmp_path))
    await node.boot()
    await node.run("t1", volume)
    node.sh("t1", "echo 15 > PG_VERSION")
    node.assign(node.build("t2", volume, slot=1))
    await until(lambda: "because it is using the PostgreSQL database in" in node.report("t2").message)


async def test_data_stays_in_docker_if_the_agent_cannot_write_to_the_host_path(node, tmp_path):
    (tmp_path / "host").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", tmp_path / "host"], check=True)
    try:
        (tmp_path / "host/data").mkdir()
        subprocess.run(["mount", "-o", "remount,ro", tmp_path / "host"], check=True)
        volume = replace(PARENT, persistent=False, host_path=str(tmp_path / "host"))
        await node.boot()
        await node.run("t1", volume)
        node.sh("t1", "echo committed > rows")
        await node.crash("t1")
        await node.run("t2", volume)
        assert node.sh("t2", "cat rows") == "committed\n"
        assert "because the agent cannot write to the host path" in node.report("t2").message
    finally:
        subprocess.run(["umount", "--lazy", tmp_path / "host"], check=True)


WRITE = """
mkdir -p /opt/app/many /var/lib/db/beside /run; cd /opt/app
echo kept > file; chown 7:8 file; chmod 640 file; ln file hard; ln -s file soft; echo long > $(printf %0200d 0)
for n in $(seq 60); do echo $n > many/$n; echo $n > /etc/new-$n; done
echo changed > /etc/mark; echo beside > /var/lib/db/beside/file; echo "é ü" > "/tmp/é ü"; chown 7 /data
"""
READ = """
cd /opt/app; cat file hard soft $(printf %0200d 0) many/60 /etc/new-60 /etc/mark /var/lib/db/beside/file "/tmp/é ü"
stat -c '%u:%g %a' file /data /tmp
"""
WRITTEN = "kept\nkept\nkept\nlong\n60\n60\nchanged\nbeside\né ü\n7:8 640\n7:0 755\n0:0 1777\n"


@pytest.mark.parametrize("files", [(), (ConfigFile(path="/etc/app.conf", content="x"),)], ids=["plain", "config"])
async def test_a_compose_service_keeps_the_files_outside_of_volumes_until_it_is_recreated(node, files):
    service = {"keeps_image_volumes": True, "files": files}
    await node.boot()
    await node.run("t1", **service)
    assert node.sh("t1", WRITE) == ""
    os.mknod(f"/proc/{node.report('t1').pid}/root/data/socket", stat.S_IFSOCK | 0o600)
    for _ in range(2):
        await node.crash("t1")
        assert (node.sh("t1", READ), node.report("t1").message) == (WRITTEN, "")
    await node.run("t2", **service)
    await node.run("t3", **service, task_generation=2, resumes=True)
    assert node.sh("t3", READ) == WRITTEN
    await node.run("t4", **service, task_generation=3)
    assert node.sh("t4", "ls /tmp") == ""


async def test_a_mount_behind_a_symlink_is_not_copied_as_a_file_of_the_container(node, tmp_path):
    (tmp_path / "settings").write_text("mounted\n")
    volume = Volume(
        name="settings", mount_path="/var/run/settings", host_path=str(tmp_path / "settings"), read_only=True
    )
    await node.boot()
    await node.run("t1", volume, keeps_image_volumes=True)
    node.sh("t1", "echo kept > /run/file")
    await node.crash("t1")
    assert (node.sh("t1", "cat /run/settings /run/file"), node.report("t1").message) == ("mounted\nkept\n", "")


async def test_other_workloads_restart_with_the_files_of_their_image(node):
    await node.boot()
    await node.run("t1")
    node.sh("t1", "touch /tmp/file")
    await node.crash("t1")
    assert node.sh("t1", "ls /tmp") == ""


async def test_the_status_says_when_a_new_image_has_discarded_the_files_of_a_compose_service(node):
    await node.boot()
    await node.run("t1", keeps_image_volumes=True)
    node.sh("t1", "echo cached >/cache")
    import_image(node.docker, files=["seed"])
    await node.crash("t1")
    assert (
        "from the previous container to the new container (volumes are not affected): the image has changed"
        in node.report("t1").message
    )


async def test_a_database_in_the_named_volume_of_a_compose_service_is_reported(node):
    await node.boot()
    await node.run("t1", PARENT, keeps_image_volumes=True)
    node.sh("t1", "echo 15 > PG_VERSION")
    await until(lambda: [(held.id, held.database) for held in node.stream.infos[-1].volumes] == [("v1", "PostgreSQL")])
