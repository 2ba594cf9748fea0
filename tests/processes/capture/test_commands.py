"""Run check and restore commands in real containers and sandboxes."""

import asyncio
import fcntl
from contextlib import closing
from dataclasses import replace

import pytest

from cloudless.core.model import ContainerSettings, Limits, SecurityContext, Volume
from cloudless.errors import BackupError, PermanentError
from tests.processes.capture.capture_fixtures import only_docker, only_process
from tests.processes.capture.node import DATA, running_node
from tests.processes.image_volumes_fixtures import IMAGE, PARENT, PATH, SUBDIRECTORY, import_image
from tests.waiting import until

pytestmark = pytest.mark.root


@pytest.fixture
def restored(node):
    directory = node.volumes.start_copy("restored")
    yield directory
    assert node.list_staging() == [directory]
    assert not node.daemon or node.daemon.containers() == []


@pytest.fixture
def dump(tmp_path):
    (tmp_path / "dump").write_text("rows")
    return tmp_path / "dump"


async def test_a_command_gets_the_restored_data_but_none_of_the_workloads_access(node, restored, tmp_path, dump):
    (restored / "file").write_text("restored\n")
    spec = node.build(
        volumes=(DATA, Volume(name="host", mount_path="/srv", host_path=str(tmp_path))),
        env={"NAME": "value", "PORT": "$(CLOUDLESS_PORT_HTTP)"},
        container=ContainerSettings(host_network=True, host_pid=True),
        security_context=SecurityContext(privileged=True),
    ).spec
    script = f"""
        cat /mnt/file; echo $NAME
        ls -d /srv/dump {node.data_dir} /etc/shadow 2>/dev/null
        tail -n +2 /proc/self/net/route
        echo admin=$((0x$(awk '/CapEff/ {{print $2}}' /proc/self/status) >> 21 & 1))
        [ $$ -gt 2 ] || exit 7
    """
    result = await node.run_command(script, restored, spec)
    assert (result.exit_code, result.output) == (7, "restored\nvalue\nadmin=0")
    with pytest.raises(BackupError, match="the check command exited with code 7: restored value"):
        result.require_success("check command")


async def test_a_restore_command_loads_its_input_into_a_claim(node, restored, dump):
    security = SecurityContext(run_as_non_root=not node.daemon)
    spec = node.build(volumes=(replace(DATA, claim="shop"),), security_context=security).spec
    result = await node.run_command("cat >/mnt/db; seq 5000 >&2", restored, spec, "shop", stdin=dump)
    assert (result.exit_code, (restored / "data/db").read_text()) == (0, "rows")
    assert result.output.endswith("4999\n5000")
    assert len(result.output) <= 2000
    assert node.daemon or (restored / "data/db").stat().st_uid != 0


async def test_a_command_that_exceeds_its_timeout_fails(node, restored):
    result = await node.run_command("sleep 3600", restored, timeout_s=0.1)
    with pytest.raises(BackupError, match="exceeded its timeout"):
        result.require_success("check command")


@only_process
async def test_cancellation_stops_the_daemons_that_a_command_has_started(node, restored):
    script = "setsid flock /mnt/lock sh -c 'touch /mnt/started; sleep 3600' & sleep 3600"
    command = asyncio.create_task(node.run_command(script, restored))
    await until(lambda: (restored / "started").exists() or command.done())
    assert command.cancel()
    await asyncio.wait((command,))
    with (restored / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)


@only_process
async def test_a_command_has_its_limits_even_if_another_agent_removes_its_empty_cgroups(node, restored, monkeypatch):
    groups = node.executor.groups

    def find_and_remove_once(task_id):
        monkeypatch.undo()
        group = groups.find(task_id)
        group.remove()
        return group

    monkeypatch.setattr(groups, "find", find_and_remove_once)
    result = await node.run_command("cat /proc/self/cgroup", restored, node.build(limits=Limits(pids=20)).spec)
    assert (result.exit_code, "/backup-command-" in result.output) == (0, True)


@only_process
async def test_a_setup_error_is_not_reported_as_the_result_of_the_command(node, restored):
    assert (await node.run_command("exit 125", restored)).exit_code == 125
    with pytest.raises(BackupError, match="cannot set up the sandbox"):
        await node.run_command("true", restored, node.build(volumes=(replace(DATA, mount_path="/etc/hosts"),)).spec)


async def test_a_restored_symlink_does_not_redirect_a_mount(node, restored, tmp_path):
    (restored / "part").symlink_to(tmp_path)
    with pytest.raises(PermanentError, match="outside the volume"):
        await node.run_command("true", restored, node.build(volumes=(replace(DATA, sub_path="part"),)).spec)


@only_docker
@pytest.mark.parametrize(
    ("volumes", "name", "subdirectory"), [((PARENT,), "web.data.0", "data"), ((), "web.image-volumes.0", SUBDIRECTORY)]
)
async def test_a_volume_path_of_the_image_is_stored_in_the_volume(node, restored, dump, volumes, name, subdirectory):
    with closing(node.daemon.client()) as client:
        import_image(client)
        spec = node.build(volumes=volumes, image=IMAGE, security_context=SecurityContext(run_as_user=999)).spec
        (await node.run_command(f"cat >{PATH}/db", restored, spec, name, stdin=dump)).require_success("restore")
        assert (restored / subdirectory / "db").read_text() == "rows"
        assert not client.volumes()["Volumes"]


@only_docker
@pytest.mark.slow
async def test_the_next_agent_removes_the_container_of_a_command(node, restored, tmp_path):
    command = asyncio.create_task(node.run_command("touch /mnt/started; sleep 3600", restored))
    await until((restored / "started").exists)
    async with running_node(tmp_path / "next", node.daemon) as successor:
        successor.runner.unassign_others(set())
        await until(lambda: not node.daemon.containers())
    await asyncio.gather(command, return_exceptions=True)
