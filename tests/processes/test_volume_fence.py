"""The watchdog kills fenced tasks through their cgroups, and the agent resumes the tasks afterward."""

import os
import socket
import subprocess
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from secrets import token_hex

import psutil
import pytest

from cloudless.adapters.volume_backups import freezer
from cloudless.adapters.watchdog import cgroup_kill
from cloudless.core.model import ExecutorKind, VolumeFence
from tests.docker_engine import IMAGE
from tests.processes.scripted_coordinator import build_task
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.integration

FENCE = VolumeFence(stop_after_s=4, stop_grace_s=0.5, revision=10)


def has_exited(pid):
    with suppress(psutil.NoSuchProcess):
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    return True


@pytest.mark.docker
async def test_tasks_are_killed_while_docker_and_the_agent_are_frozen(docker_daemon, agent, coordinator):
    container = build_task("container", "sleep", "600", executor=ExecutorKind.DOCKER, image=IMAGE)
    tasks = [container, build_task("process", "sleep", "600")]
    coordinator.on_primary = lambda stream: stream.assign(*tasks, revision=10)
    agent.start(coordinator.address, CLOUDLESS_DOCKER_HOST=docker_daemon.host, CLOUDLESS_DOCKER_ENABLED="auto")
    await until(lambda: all(coordinator.state(task.id) == "RUNNING" for task in tasks))
    pids = {task.id: coordinator.newest(task.id).pid for task in tasks}
    tasks[:] = [replace(task, fence=FENCE) for task in tasks]
    coordinator.on_primary(coordinator.stream)
    await until(lambda: all(coordinator.newest(task.id).fence.revision == FENCE.revision for task in tasks))

    psutil.Process(agent.pid).suspend()
    docker_daemon.freeze()
    try:
        await until(lambda: all(map(has_exited, pids.values())))
    finally:
        docker_daemon.thaw()
        psutil.Process(agent.pid).resume()

    await until(lambda: all(coordinator.newest(task_id).pid not in (0, pid) for task_id, pid in pids.items()))


@pytest.mark.parametrize("is_container", [True, False])
@pytest.mark.parametrize("version", [1, 2])
def test_a_process_in_a_nested_frozen_cgroup_is_killed(monkeypatch, tmp_path, version, is_container):
    root = Path(cgroup_kill.CGROUP_ROOT)
    hierarchy = root / "freezer" if version == 1 else root / "unified" if (root / "unified").exists() else root
    name = token_hex(32)
    cgroup = hierarchy / f"test-{name}.scope"
    if not os.access(hierarchy / "cgroup.procs", os.W_OK):
        pytest.skip(f"cannot create cgroups of version {version}")
    if is_container:
        (tmp_path / cgroup.name).write_text(name)
    monkeypatch.setattr(cgroup_kill, "CGROUP_ROOT", str(root if version == 1 else hierarchy))
    (cgroup / "nested").mkdir(parents=True)
    process = subprocess.Popen(["sleep", "600"])
    try:
        (cgroup / "nested/cgroup.procs").write_text(str(process.pid))
        assert freezer.freeze(cgroup, time.monotonic() + 30)
        cgroup_kill.Cgroups(str(tmp_path), "" if is_container else ".").kill(cgroup.name)
        assert process.wait(30) == -9
    finally:
        freezer.thaw(cgroup)
        process.kill()
        process.wait()
        (cgroup / "nested").rmdir()
        cgroup.rmdir()


@pytest.mark.root
def test_the_connections_of_a_process_that_does_not_exit_are_reset():
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as outgoing,
        server.accept()[0] as peer,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=outgoing) as process,
    ):
        cgroup_kill.abort_connections([process.pid])
        peer.settimeout(DEADLINE_S)
        with pytest.raises(ConnectionResetError):
            peer.recv(1)
        socket.create_connection(server.getsockname()).close()  # The sockets of other processes still work.
