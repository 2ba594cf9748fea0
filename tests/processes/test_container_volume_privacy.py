"""A real agent and Docker engine: no process task and no local account can read a container's volume."""

import os
import signal
import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest

from cloudless.adapters.process.dynamic_users import DYNAMIC_UID_RANGES
from cloudless.agent.state.volumes import data_path
from cloudless.core.model import SecurityContext, Volume
from tests.contracts.volume_privacy_fixtures import run_as
from tests.integration.earlier_release import unpack
from tests.processes.agent_docker_fixtures import build_container, newest, start, state
from tests.processes.agent_process import AgentProcess
from tests.processes.scripted_coordinator import build_task
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.docker]

SLOT = Volume(name="data", mount_path="/mnt", persistent=True)
CLAIM = replace(SLOT, claim="rows")
NOBODY = 65_534
SERVER = "echo secret > /mnt/customers.csv; chmod 777 /mnt; touch /mnt/ready; exec sleep 600"


class Node:
    """An agent with an engine. Every task has a namespace of its own, unless a test specifies it."""

    def __init__(self, agent, pair, daemon):
        self.agent, self.pair, self.daemon = agent, pair, daemon
        self.tasks, self.revision = [], 10
        for coordinator in pair:
            coordinator.on_primary = self._send

    def _send(self, stream):
        self.revision += 1
        stream.assign(*self.tasks, revision=self.revision)

    async def boot(self, release=None):
        if self.agent.process is not None:
            await self.agent.end(signal.SIGKILL)
            await until(lambda: not any(coordinator.has_primary for coordinator in self.pair))
        self.agent.release = release
        start(self.agent, self.pair, self.daemon)
        await until(lambda: any(c.has_primary and "docker" in c.stream.infos[-1].executors for c in self.pair))

    def assign(self, build, task_id, script, volume, volume_id, **fields):
        stream = next(coordinator for coordinator in self.pair if coordinator.has_primary).stream
        if volume is not None:
            fields |= {"volumes": (volume,), "volume_ids": {"data": volume_id}, "agent_id": stream.hello.info.agent_id}
        self.tasks.append(build(task_id, "sh", "-c", script, **{"namespace": task_id, "workload": task_id, **fields}))
        self._send(stream)

    def create_data(self, volume, volume_id, owner):
        data = data_path(self.agent.data_dir, volume_id, volume)
        data.mkdir(parents=True)
        (data / "own").write_text("mine\n")
        for path in (data, data / "own"):
            os.chown(path, owner, owner)

    async def serve(self, volume, **fields):
        """Start a container that writes a file, and return the directory of its volume."""
        self.assign(build_container, "prod", SERVER, volume, "v1", **fields)
        data = data_path(self.agent.data_dir, "v1", volume)
        await until(lambda: state(self.pair, "prod") == "RUNNING" and (data / "ready").exists())
        return data

    async def run_process(self, script, volume=None, volume_id="v2", **fields):
        """Run a script as an unprivileged process task, and return its output."""
        security = SecurityContext(run_as_non_root=True)
        script = f"({script}) > $HOME/output 2>&1; true"
        self.assign(build_task, "look", script, volume, volume_id, security_context=security, **fields)
        await until(lambda: state(self.pair, "look") in ("COMPLETED", "FAILED"))
        assert state(self.pair, "look") == "COMPLETED", newest(self.pair, "look").message
        return (self.agent.data_dir / "tasks/look/home/output").read_text()

    def find_server_pid(self):
        client = self.daemon.client()
        try:
            return client.inspect_container("cloudless-prod-1")["State"]["Pid"]
        finally:
            client.close()


@pytest.fixture
async def node(docker_daemon, pair):
    with tempfile.TemporaryDirectory() as path:  # the parents of pytest's directories are closed to other users
        os.chmod(path, 0o755)
        agent = AgentProcess(Path(path) / "agent")
        yield Node(agent, pair, docker_daemon)
        await agent.discard()


@pytest.mark.parametrize("volume", [SLOT, CLAIM], ids=["slot", "claim"])
async def test_no_process_task_or_account_can_access_the_volume_of_a_container(node, volume):
    await node.boot()
    data = await node.serve(volume)
    script = f"cat {data}/customers.csv /proc/{node.find_server_pid()}/root/mnt/customers.csv; touch {data}/new"
    for output in (await node.run_process(script), run_as(NOBODY, script)):
        assert (output.count("Permission denied"), "secret" in output) == (3, False)


async def test_an_upgrade_makes_the_volume_of_a_running_container_private(node, tmp_path):
    await node.boot(unpack(tmp_path, "0.3.0"))
    data = await node.serve(SLOT)
    script, pid = f"cat {data}/customers.csv", node.find_server_pid()
    assert run_as(NOBODY, script) == "secret\n"
    await node.boot()
    for output in (await node.run_process(script), run_as(NOBODY, script)):
        assert "Permission denied" in output
    assert subprocess.check_output(["cat", f"/proc/{pid}/root/mnt/customers.csv"], text=True) == "secret\n"


async def serve_with_dynamic_uid(node):
    uid = DYNAMIC_UID_RANGES[0][7]
    await node.boot()
    node.create_data(CLAIM, "v1", uid)
    await node.serve(CLAIM, security_context=SecurityContext(run_as_user=uid, run_as_group=uid))
    return uid


async def test_a_process_does_not_inherit_the_uid_of_an_unrelated_container(node):
    uid = await serve_with_dynamic_uid(node)
    node.create_data(SLOT, "v2", uid)  # as `volume import` or a container can create it
    script = f"id -u; cat /mnt/own /proc/{node.find_server_pid()}/root/mnt/customers.csv"
    new_uid, own, other = (await node.run_process(script, SLOT)).splitlines()
    assert (new_uid != str(uid), own, "Permission denied" in other) == (True, "mine", True)


async def test_a_process_inherits_the_uid_of_a_container_whose_claim_it_shares(node):
    uid = await serve_with_dynamic_uid(node)
    output = await node.run_process("id -u; cat /mnt/customers.csv", CLAIM, "v1", namespace="prod")
    assert output == f"{uid}\nsecret\n"
