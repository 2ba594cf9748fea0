"""The settings that Compose files bring, from the manifest to what a container sees on an engine of the tests' own."""

import asyncio
import io
import os
import subprocess
from contextlib import closing
from dataclasses import replace

import pytest

from cloudless.agent.state.secrets import SecretStore, refs_of
from cloudless.agent.tasks.file_injection import TaskFiles
from cloudless.core.manifest import build_task_spec
from cloudless.errors import PermanentError
from cloudless.ports import StartRequest
from tests.docker_engine import IMAGE
from tests.processes.agent_docker_fixtures import SLEEP, docker_exec, newest, start, told
from tests.processes.agent_process import assign_all
from tests.processes.docker_executor_fixtures import Agent
from tests.processes.scripted_coordinator import build_task
from tests.unit.core.manifest import samples
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.docker, pytest.mark.usefixtures("docker_daemon")]


@pytest.fixture
async def node(docker_daemon):
    node = Agent(docker_daemon)
    yield node
    await node.end()


def read(script="", **fields):
    spec, problems = samples.read({"image": IMAGE, "command": ["sh", "-c", script], **fields})
    assert problems == []
    return build_task_spec(spec)


async def begin(node, spec, task_id="t1"):
    await node.executor.start(StartRequest(task_id=task_id, attempt=1, spec=spec))


async def run(node, spec, task_id="t1"):
    """Return the lines that the container has printed when it ends."""
    await begin(node, spec, task_id)
    await node.wait(task_id)
    return (await node.text(task_id)).splitlines()


def build_image(daemon, tag, *lines):
    with closing(daemon.client()) as client:
        file = io.BytesIO("\n".join((f"FROM {IMAGE}", *lines)).encode())
        said = list(client.build(fileobj=file, tag=tag, rm=True, decode=True, network_mode="none"))
    assert not [one for one in said if "error" in one]
    return tag


async def test_a_tmpfs_has_its_options_also_in_place_of_the_private_tmp(node):
    spec = read(
        "grep ' /cache ' /proc/mounts; stat -c '%a %u' /cache /tmp",
        tmpfs={"/cache": "size=2m,exec,mode=750,uid=7", "/tmp": "uid=8"},
        securityContext={"privateTmp": True, "readOnlyRoot": True},
    )
    mount, cache, tmp = await run(node, spec)
    assert "size=2048k" in mount
    assert "noexec" not in mount
    assert (cache, tmp) == ("750 7", "1777 8")


async def test_a_variable_may_have_dots_and_dashes(node):
    assert "node.max-size=3" in await run(node, read(command=["env"], env={"node.max-size": 3}))


async def test_a_container_has_the_nodes_processes_and_ipc_only_if_it_asks(node):
    own = [os.readlink(f"/proc/self/ns/{kind}") for kind in ("pid", "ipc")]
    script = "readlink /proc/self/ns/pid; readlink /proc/self/ns/ipc"
    assert await run(node, read(script, hostPid=True, hostIpc=True, init=True, shmSize="8Mi")) == own
    assert not set(await run(node, read(script), "t2")) & set(own)


async def test_groups_are_found_by_name_or_number(node, docker_daemon):
    accounts = "RUN echo web:x:7:7::/:/bin/sh >/etc/passwd; printf 'www:x:33:\\nvideo:x:44:\\n' >/etc/group"
    image = await asyncio.to_thread(build_image, docker_daemon, "cloudless-test/groups:1", accounts)
    security = {"runAsUser": "web", "runAsGroup": "www", "supplementalGroups": ["video", 4711]}
    assert await run(node, read("id -u; id -G", image=image, securityContext=security)) == ["7", "33 44 4711"]


async def test_security_options_take_effect(node):
    script = "awk '/^(NoNewPrivs|Seccomp):/ {print $2}' /proc/self/status; grep -c ' /proc/sys ' /proc/mounts"
    options = ["no-new-privileges:true", "seccomp:unconfined", "systempaths=unconfined"]
    with open("/proc/self/status") as status:
        inherited = next(line.split()[1] for line in status if line.startswith("Seccomp:"))
    assert await run(node, read(script, securityContext={"options": options})) == ["1", inherited, "0"]
    assert await run(node, read(script), "t2") == ["0", "2", "1"]


async def test_a_later_mount_of_the_node_reaches_a_container_with_propagation(node, tmp_path):
    def mount(path):
        path.mkdir()
        subprocess.run(["mount", "--make-shared", "-t", "tmpfs", "none", path], check=True)

    top = tmp_path / "mnt"
    mount(top)
    try:
        volumes = [
            {"name": "follows", "mountPath": "/a", "hostPath": str(top), "propagation": "rslave"},
            {"name": "stays", "mountPath": "/b", "hostPath": str(top)},
        ]
        await begin(node, read("until [ -e /a/told ]; do sleep 0.05; done; ls /*/disk/file", volumes=volumes))
        mount(top / "disk")
        (top / "disk/file").touch()
        (top / "told").touch()
        await node.wait()
        assert await node.text() == "/a/disk/file\n"
    finally:
        await asyncio.to_thread(subprocess.run, ["umount", "--recursive", "--lazy", top], check=True)


async def test_an_empty_command_takes_the_entrypoint_away(node, docker_daemon):
    lines = ('ENTRYPOINT ["echo", "entry"]', 'CMD ["echo", "image"]')
    image = await asyncio.to_thread(build_image, docker_daemon, "cloudless-test/entry:1", *lines)
    assert await run(node, read(image=image, command=[""], init=True)) == ["image"]
    assert await run(node, read(image=image, command=[""], args=["echo", "own"], init=True), "t2") == ["own"]


@pytest.mark.parametrize(("signal", "number"), [("PWR", 30), (63, 63)])
async def test_a_container_is_stopped_by_any_signal(node, signal, number):
    await begin(node, read(f"trap 'exit 7' {number}; echo ready; sleep 600 & wait", stopSignal=signal))
    await node.until_printed("ready")
    await node.executor.stop("t1", 1, grace_s=600.0)
    assert (await node.wait()).exit_code == 7


async def test_secrets_are_at_their_paths_and_only_there(node, tmp_path):
    secrets = ["a", {"name": "b", "path": "/etc/app/key"}, {"name": "b", "path": "/run/secrets/deep/b"}]
    script = "cat /run/secrets/a /etc/app/key /run/secrets/deep/b; ls /run/secrets"
    spec = read(script, secrets=secrets, securityContext={"runAsUser": 7, "readOnlyRoot": True})
    task, files = replace(build_task("t1"), spec=spec), TaskFiles(SecretStore(tmp_path / "secrets"), tmp_path)
    files.store.register(task)
    for ref in refs_of(task):
        await files.store.receive(ref, f"of {ref.name}\n".encode())
    try:
        await node.executor.start(files.add_to(StartRequest(task_id="t1", attempt=1, spec=spec), task))
        await node.wait()
    finally:
        await files.clear(task)
    assert (await node.text()).splitlines() == ["of a", "of b", "of b", "a", "deep"]


async def test_an_image_without_a_healthcheck_is_refused_where_a_probe_follows_it(node, docker_daemon):
    switched_off = await asyncio.to_thread(build_image, docker_daemon, "cloudless-test/off:1", "HEALTHCHECK NONE")
    for image in (IMAGE, switched_off):
        with pytest.raises(
            PermanentError,
            match=r"the `readinessProbe\.image` field requires an image with a HEALTHCHECK, "
            rf"but image {image} does not define one",
        ):
            await begin(node, read(image=image, readinessProbe={"image": {}}))
    assert node.states() == {}


async def test_an_agent_follows_the_images_healthcheck_and_its_times(agent, pair, docker_daemon):
    # Slower than the second that other probes have by default.
    check = "HEALTHCHECK --interval=200ms --retries=1 --start-period=1h CMD cat /tmp/well && sleep 1.1"
    image = await asyncio.to_thread(build_image, docker_daemon, "cloudless-test/checked:1", check)
    spec = read(image=image, command=list(SLEEP), readinessProbe={"image": {}}, livenessProbe={"image": {}})
    assign_all(pair, replace(build_task("t1"), spec=replace(spec, stop_grace_s=0.2)))
    start(agent, pair, docker_daemon)
    await until(lambda: "can't open '/tmp/well'" in told(pair, "t1"))
    await docker_exec(docker_daemon, "touch", "/tmp/well")
    await until(lambda: newest(pair, "t1").ready)
    await docker_exec(docker_daemon, "rm", "/tmp/well")
    await until(lambda: not newest(pair, "t1").ready)
    assert (newest(pair, "t1").attempt, newest(pair, "t1").probe_failures) == (1, 0), "it is in its start period"
