"""What only containers can show, on a Docker engine of the tests' own: what is translated, kept, named, and survived.

The engine is stopped, crashed and frozen, as in life; the contract itself is in `tests/contracts/test_executor.py`.
"""

from __future__ import annotations

import asyncio
import signal
import socket
import threading
import time
from contextlib import aclosing, closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import psutil
import pytest
from docker.errors import APIError

from cloudless.adapters.docker import DockerExecutor
from cloudless.adapters.docker.running_container.container_id_files import ContainerIdFiles
from cloudless.adapters.docker.volume_drivers import find_drivers
from cloudless.adapters.host.tmpfs_files import find_memory_dir, remove_files
from cloudless.core.model import (
    ContainerSettings,
    Device,
    Dns,
    ImagePullPolicy,
    Instance,
    Limits,
    Port,
    SecurityContext,
    TaskSpec,
    Volume,
)
from cloudless.core.tasks.gpus import Gpu, GpuVendor
from cloudless.errors import (
    ExecutorError,
    ExecutorUnavailable,
    ImageMissing,
    NotFound,
    PermanentError,
    PortTaken,
    TemporaryError,
)
from cloudless.ports import ExecRequest, ImageLogin, InjectedFiles, LogQuery, StartRequest
from tests.docker_engine import IMAGE, image_layer
from tests.processes.docker_executor_fixtures import LIMITS, PATIENT, Agent
from tests.processes.docker_executor_fixtures import agent as agent
from tests.processes.docker_executor_fixtures import limits as limits
from tests.processes.image_registry import ImageRegistry
from tests.waiting import DEADLINE_S, NEVER_S

pytestmark = [pytest.mark.integration, pytest.mark.docker]


def count_threads() -> int:
    return sum(thread.name == "docker" for thread in threading.enumerate())


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        number: int = probe.getsockname()[1]
    return number


# --- what a task gets ---------------------------------------------------------------------------


async def test_a_published_port_reaches_the_task(agent: Agent) -> None:
    number = free_port()
    started = await agent.start(
        "while :; do echo hello on $CLOUDLESS_PORT_WEB | nc -l -p $CLOUDLESS_PORT_WEB; done",
        ports=(Port(name="web", container_port=8000),),
        ports_given={"web": number},
    )
    assert started.ports == {"web": number}

    async def ask() -> bytes:
        """Return what the task says; it serves one connection at a time, so each has to be closed.

        One that comes while the last is being ended may never be answered.
        """
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", number)
        except OSError:
            return b""
        try:
            async with asyncio.timeout(2.0):
                return await reader.readline()
        except OSError:  # too late, too
            return b""
        finally:
            writer.close()

    async with asyncio.timeout(DEADLINE_S):
        while (said := await ask()) != b"hello on 8000\n":
            assert said == b""


async def test_a_taken_port_is_named_and_leaves_no_container(agent: Agent) -> None:
    with socket.socket() as taken:
        taken.bind(("0.0.0.0", 0))
        taken.listen()
        number = taken.getsockname()[1]
        with pytest.raises(PortTaken, match=str(number)):
            await agent.start(ports=(Port(name="web"),), ports_given={"web": number})
    assert agent.states() == {}


PAUSE = "resumed=0; trap 'resumed=$((resumed + 1))' USR1; pause() { until [ $resumed -ge $1 ]; do sleep 0.05; done; }"
"""Defines the shell function `pause N`, which returns after the Nth call of `resume`."""


def resume(agent: Agent) -> None:
    with closing(agent.daemon.client()) as client:
        client.kill("cloudless-t1-1", "SIGUSR1")


async def test_both_streams_are_read_apart_and_in_order(agent: Agent) -> None:
    # Docker reads the two streams independently, so each line must be logged before the next one is written.
    await agent.start(f"{PAUSE}; echo one; pause 1; echo two >&2; pause 2; echo three")
    for word in ("one", "two"):
        await agent.until_printed(word)
        resume(agent)
    await agent.wait()
    said = [(chunk.stream, chunk.data, chunk.attempt) for chunk in await agent.read()]
    assert said == [("stdout", b"one\n", 1), ("stderr", b"two\n", 1), ("stdout", b"three\n", 1)]
    assert [chunk.data for chunk in await agent.read(tail_lines=1)] == [b"three\n"]


async def test_following_continues_with_the_next_attempt_and_ends_with_the_last(agent: Agent) -> None:
    output: list[bytes] = []

    async def follow() -> None:
        async for chunk in agent.executor.read_logs("t1", LogQuery(follow=True)):
            output.append(chunk.data)

    await agent.start(f"{PAUSE}; echo first; pause 1; exit 1")
    following = asyncio.create_task(follow())
    await agent.until(lambda: bool(output))
    resume(agent)
    await agent.wait()
    await agent.start("echo second", attempt=2)
    await asyncio.wait_for(following, DEADLINE_S)
    seen = b"".join(output)
    assert seen in (b"first\nsecond\n", b"first\n"), "the next attempt may come after the follower has gone"
    assert b"".join(chunk.data for chunk in await agent.read(follow=True)) == b"second\n"


async def test_a_reader_that_leaves_lets_its_thread_go(agent: Agent) -> None:
    # More than anybody reads here, and not so much that it keeps the engine from answering.
    await agent.start("while :; do yes x | head -n 1000; sleep 0.05; done")
    for _ in range(5):
        async with aclosing(agent.executor.read_logs("t1", LogQuery(tail_lines=10, follow=True))) as chunks:
            async for chunk in chunks:
                assert len(chunk.data) <= 64 * 1024
                break
    # One remains: it listens to the engine's events.
    await agent.until(lambda: count_threads() <= 1)


async def test_a_container_finds_its_secrets_and_files_and_only_its_user_reads_them(
    agent: Agent, tmp_path: Path
) -> None:
    memory = find_memory_dir(tmp_path)
    assert memory is not None
    secrets = InjectedFiles(str(memory / "container-secrets" / "t1"), {"db": b"tiger"}, {"": "/run/secrets"})
    files = InjectedFiles(str(memory / "container-files" / "t1"), {"0": b" in the tank"}, {"0": "/etc/app/rest"})
    look = "cat /run/secrets/db /etc/app/rest; { echo x > /run/secrets/db; } 2>/dev/null || echo refused"
    try:
        for attempt, user in enumerate((None, 4711), 1):
            security = SecurityContext(run_as_user=user)
            await agent.start(look, attempt=attempt, files_given=(secrets, files), security_context=security)
            await agent.wait(attempt=attempt)
            text = await agent.text()
            assert text.startswith("tiger in the tank")
            assert text.endswith("refused\n")
            assert (memory / "container-secrets" / "t1" / "db").stat().st_uid == (user or 0)
    finally:
        remove_files(memory)


async def test_volumes_of_the_node_are_read_only_if_asked_and_own_ones_live_as_long_as_the_task(
    agent: Agent, tmp_path: Path
) -> None:
    (tmp_path / "given").write_text("from the node\n")
    volumes = (
        Volume(name="given", mount_path="/given", host_path=str(tmp_path), read_only=True),
        Volume(name="own", mount_path="/own"),
        Volume(name="fast", mount_path="/fast", size_mb=1),
    )
    await agent.start(
        "cat /given/given; touch /given/no 2>/dev/null || echo refused; echo kept > /own/kept; "
        "dd if=/dev/zero of=/fast/big bs=1k count=2000 2>/dev/null || echo full; exit 1",
        volumes=volumes,
    )
    assert (await agent.wait()).exit_code == 1
    assert await agent.text() == "from the node\nrefused\nfull\n"
    assert not (tmp_path / "no").exists()
    await agent.start("cat /own/kept", attempt=2, volumes=volumes)
    await agent.wait(attempt=2)
    assert await agent.text() == "kept\n"
    await agent.executor.remove("t1")
    client = agent.daemon.client()
    assert not client.volumes()["Volumes"]
    client.close()


async def test_a_persistent_volume_is_seeded_with_the_images_files_and_outlives_tasks(
    agent: Agent, tmp_path: Path
) -> None:
    kept = {"data": tmp_path / "v1"}
    volumes = (Volume(name="data", mount_path="/bin", persistent=True),)
    await agent.start("/bin/ls /bin > /bin/list; exit 0", volumes=volumes, kept=kept)
    assert (await agent.wait()).exit_code == 0
    assert "busybox" in (tmp_path / "v1/list").read_text().split()
    await agent.executor.remove("t1")
    await agent.start(task_id="t2", volumes=volumes, kept=kept)
    with pytest.raises(TemporaryError, match="task t2 is still using it"):
        await agent.start(task_id="t3", volumes=volumes, kept=kept)
    assert (tmp_path / "v1/list").exists()
    assert all("-0" not in name for name in agent.states()), "what the files were taken from is removed"


async def test_a_volume_of_a_driver_is_mounted_with_its_options_and_never_with_others(
    agent: Agent, tmp_path: Path
) -> None:
    options = {"type": "none", "o": "bind", "device": str(tmp_path)}
    volume = Volume(name="data", mount_path="/data", driver="local", driver_options=options, volume_name="nas")
    await agent.start("touch /data/kept", volumes=(volume,))
    assert (await agent.wait()).exit_code == 0
    await agent.executor.remove("t1")
    assert (tmp_path / "kept").exists()
    with pytest.raises(PermanentError, match="volume nas already exists on this node with different settings: device"):
        await agent.start(task_id="t2", volumes=(replace(volume, driver_options={**options, "device": "/"}),))
    with pytest.raises(PermanentError, match="volume other does not exist"):
        await agent.start(task_id="t3", volumes=(Volume(name="data", mount_path="/data", volume_name="other"),))
    assert await find_drivers(agent.engine) == ("local",)


async def test_a_source_that_is_not_there_is_permanent(agent: Agent) -> None:
    with pytest.raises(PermanentError, match="/nowhere/at/all"):
        await agent.start(volumes=(Volume(name="v", mount_path="/v", host_path="/nowhere/at/all"),))


async def test_user_root_and_capabilities_are_as_asked(agent: Agent) -> None:
    await agent.start(
        "id -u; id -g; touch /x 2>/dev/null || echo read-only; grep CapEff /proc/self/status; touch /tmp/y && echo tmp",
        security_context=SecurityContext(
            run_as_user=7, run_as_group=9, read_only_root=True, drop_capabilities=("ALL",), private_tmp=True
        ),
    )
    await agent.wait()
    lines = (await agent.text()).split("\n")
    assert lines[:3] == ["7", "9", "read-only"]
    assert int(lines[3].split()[1], 16) == 0
    assert lines[4] == "tmp"


async def test_settings_of_the_container_are_what_the_task_finds(agent: Agent) -> None:
    await agent.start(
        "hostname; pwd; cat /proc/sys/net/core/somaxconn; grep -c '^10.0.0.7.*db' /etc/hosts; "
        "grep -c example.com /etc/resolv.conf; df -m /dev/shm | awk 'END {print $2}'; head -c 7 /dev/mine | wc -c",
        working_dir="/tmp",
        container=ContainerSettings(
            hostname="web",
            extra_hosts={"db": "10.0.0.7"},
            dns=Dns(servers=("10.0.0.53",), search=("example.com",)),
            shm_mb=3,
            devices=(Device(path="/dev/zero", container_path="/dev/mine"),),
            sysctls={"net.core.somaxconn": "99"},
        ),
    )
    await agent.wait()
    assert (await agent.text()).split() == ["web", "/tmp", "99", "1", "1", "3", "7"]
    await agent.start(
        "hostname; echo $CLOUDLESS_PORT_WEB", task_id="t2", container=ContainerSettings(host_network=True)
    )
    await agent.wait("t2")
    assert (await agent.text("t2")).split()[0] == socket.gethostname()


async def test_a_container_may_open_the_gpu_that_it_is_handed(agent: Agent) -> None:
    gpu = Gpu("GPU-1", GpuVendor.AMD, ("/dev/zero", "/dev/full"), (44,))
    user = SecurityContext(run_as_user=7, run_as_group=9)
    await agent.start("id -G; head -c 7 /dev/zero | wc -c", gpus=(gpu,), security_context=user)
    await agent.wait()
    assert (await agent.text()).split() == ["9", "44", "7"]
    with pytest.raises(ExecutorError, match="could not select device driver"):  # this engine has no NVIDIA runtime
        await agent.start(task_id="t2", gpus=(Gpu("GPU-1", GpuVendor.NVIDIA),))


async def test_a_shell_with_a_terminal_and_open_input_stays_and_its_output_is_read(agent: Agent) -> None:
    settings = ContainerSettings(tty=True, stdin=True)
    await agent.start("test -t 0 && test -t 1 && echo one; echo two; exec sh", container=settings)
    await agent.until_printed("two")
    assert (await agent.text()).startswith("one\r\ntwo\r\n")
    first = (await agent.read(timestamps=True))[0]
    assert (first.data, first.at_ms > 0) == (b"one\r\n", True)
    assert list(agent.states().values()) == ["running"]


async def test_a_container_starts_with_an_init_that_forwards_signals_and_reaps(agent: Agent) -> None:
    await agent.start("cat /proc/1/comm; (sleep 0 &); echo ready; exec sleep 600", init=True)
    await agent.until_printed("ready")
    assert (await agent.text()).split("\n")[0] in ("docker-init", "tini")
    await agent.executor.stop("t1", 1, grace_s=DEADLINE_S)
    assert (await agent.wait()).signal == signal.SIGTERM
    await agent.start(task_id="t2", command=("no-such-program",), init=True)
    assert (await agent.wait("t2")).message == "exit code 127: command not found"


async def test_an_image_that_runs_as_root_is_refused_where_the_task_must_not(agent: Agent) -> None:
    with pytest.raises(PermanentError, match="runs as root"):
        await agent.start(security_context=SecurityContext(run_as_non_root=True))
    await agent.start("id -u", security_context=SecurityContext(run_as_non_root=True, run_as_user=7))
    await agent.wait()
    assert await agent.text() == "7\n"


async def test_a_task_out_of_memory_says_so_with_its_limit(agent: Agent) -> None:
    # The engine knows only of a lack of memory that it hears of after the start and before the end.
    async def eat(script: str, number: int) -> None:
        waiting = "trap 'told=1' USR1; echo ready; until [ $told ]; do sleep 0.05; done; "
        await agent.start(waiting + script, task_id=f"t{number}", limits=Limits(memory_mb=16))
        await agent.until_printed("ready", f"t{number}")
        client.kill(f"cloudless-t{number}-1", "SIGUSR1")

    def is_heard() -> bool:
        asked = {"type": "container", "event": "oom", "container": made}
        return any(client.events(since=1, until=int(time.time()), filters=asked, decode=True))

    with closing(agent.daemon.client()) as client:
        await eat("trap 'echo outlived; exit 0' USR2; tail /dev/zero; while sleep 0.05; do :; done", 1)
        made = client.inspect_container("cloudless-t1-1")["Id"]
        await agent.until(is_heard)
        with suppress(APIError):  # where the kernel kills the whole container
            client.kill(made, "SIGUSR2")
        ended = await agent.wait()
        if "outlived" in await agent.text():
            reason = "the task exited after one of its processes ran out of memory and was killed"
        else:
            reason = "the task was killed because it ran out of memory"
        assert ended.message == f"{reason} (limit 16 MB)"

        await eat("exec tail /dev/zero", 2)
        ended = await agent.wait("t2")
        is_known = client.inspect_container("cloudless-t2-1")["State"]["OOMKilled"]
    assert (ended.exit_code, ended.signal) == (-1, signal.SIGKILL)
    assert (
        ended.message
        == f"the task was killed{'' if is_known else ', possibly'} because it ran out of memory (limit 16 MB)"
    )


@pytest.mark.parametrize(("command", "status"), [("stop", "signal 15"), ("kill", "signal 9")])
async def test_a_pause_and_a_stop_by_another_client_are_named(agent: Agent, command: str, status: str) -> None:
    await agent.start(limits=Limits(memory_mb=16))
    waiting = asyncio.create_task(agent.wait())
    with closing(agent.daemon.client()) as client:
        client.pause("cloudless-t1-1")
        await agent.until(lambda: any(status[-1] == "container-paused" for status in agent.told))
        client.unpause("cloudless-t1-1")
        await agent.until(lambda: not agent.told[-1][2])
        await asyncio.to_thread(getattr(client, command), "cloudless-t1-1")
    message = (await waiting).message
    assert message == f"the container was stopped through Docker, as with `docker stop` or `docker kill` ({status})"
    await agent.executor.remove("t1")
    await agent.start("exit 3")  # The new container has the same name.
    assert (await agent.wait()).message == ""


async def test_a_command_that_is_abandoned_before_it_starts_does_not_keep_running(agent: Agent) -> None:
    await agent.start()
    attempt = StartRequest(task_id="t1", attempt=1, spec=TaskSpec())
    for _ in range(5):
        async with agent.executor.exec(ExecRequest(attempt=attempt, command=("sleep", "4713"))):
            pass
    with closing(agent.daemon.client()) as client:
        made = client.inspect_container("cloudless-t1-1")["ExecIDs"] or []
        await agent.until(lambda: all(client.exec_inspect(one)["ExitCode"] is not None for one in made))


# --- images -------------------------------------------------------------------------------------


async def test_an_image_that_may_not_be_fetched_is_missing(agent: Agent) -> None:
    with pytest.raises(ImageMissing, match="not on this node"):
        await agent.start(image="nobody/nothing:1", image_pull_policy=ImagePullPolicy.NEVER)
    assert agent.states() == {}


async def test_images_are_fetched_once_for_all_who_wait_and_as_the_policy_says(agent: Agent) -> None:
    with ImageRegistry(image_layer("fetched")) as registry:
        spec: dict[str, Any] = {"image": registry.image}
        first, second = await asyncio.gather(
            agent.start("exit 0", task_id="t1", **spec), agent.start("exit 0", task_id="t2", **spec)
        )
        assert {first.task_id, second.task_id} == {"t1", "t2"}
        assert registry.layers_asked == 1
        assert any(words.startswith(f"pulling image {registry.image}") for *_, words in agent.told)
        await agent.start("exit 0", task_id="t3", **spec)
        with pytest.raises(ImageMissing, match=r"cannot pull image \S+: "):
            await agent.start(task_id="t4", image=registry.image.removesuffix("1") + "2")
    with pytest.raises(TemporaryError, match=r"cannot pull image \S+ at the moment"):
        await agent.start(task_id="t5", image_pull_policy=ImagePullPolicy.ALWAYS, **spec)
    await agent.start("exit 0", task_id="t6", **spec)


async def test_a_private_image_is_fetched_with_the_login_that_was_set(agent: Agent) -> None:
    with ImageRegistry(image_layer("private")) as registry:
        registry.login = "ci:tiger"
        wrong = ImageLogin(registry=registry.address, username="ci", password="lion", command="the command")
        for login, words in (
            (None, f"cloudless registry login {registry.address}"),
            (wrong, "rejected the credentials of user ci.*the command"),
        ):
            with pytest.raises(ImageMissing, match=words):
                await agent.start(image=registry.image, login=login)
        await agent.start("exit 0", image=registry.image, login=replace(wrong, password="tiger"))


async def test_an_image_that_changed_under_its_tag_is_taken_by_who_always_asks(agent: Agent) -> None:
    with ImageRegistry(image_layer("old")) as registry, ImageRegistry(image_layer("new")) as newer:

        async def read_mark(task_id: str, policy: ImagePullPolicy) -> str:
            await agent.start("cat /etc/mark", task_id=task_id, image=registry.image, image_pull_policy=policy)
            await agent.wait(task_id)
            return await agent.text(task_id)

        assert await read_mark("t1", ImagePullPolicy.ALWAYS) == "old"
        registry.blobs |= newer.blobs
        registry.manifest = newer.manifest
        assert await read_mark("t2", ImagePullPolicy.IF_NOT_PRESENT) == "old"
        assert await read_mark("t3", ImagePullPolicy.ALWAYS) == "new"


async def test_a_task_that_is_stopped_does_not_wait_for_its_image(agent: Agent) -> None:
    with ImageRegistry(image_layer("held back")) as registry:
        registry.open.clear()
        starting = asyncio.create_task(
            agent.start("exit 0", image=registry.image, image_pull_policy=ImagePullPolicy.ALWAYS)
        )
        await agent.until(lambda: registry.layers_asked)
        await agent.executor.stop("t1", 1, grace_s=5)
        with pytest.raises(TemporaryError, match="stopped while"):
            await starting
    assert agent.states() == {}


# --- lives of the agent and of the engine -------------------------------------------------------


async def test_another_life_of_the_agent_touches_no_container(agent: Agent) -> None:
    started = await agent.start()
    await agent.start("exit 7", task_id="t2")
    await agent.wait("t2")
    await agent.end()
    agent.begin()
    found = await agent.executor.adopt()
    assert [(one.task_id, one.running, one.exit_code) for one in found] == [("t1", True, -1), ("t2", False, 7)]
    assert (found[0].pid, found[0].started_at_ms) == (started.pid, started.started_at_ms)
    assert (await agent.start()).pid == started.pid


async def test_a_container_that_somebody_removed_has_ended(agent: Agent) -> None:
    await agent.start()
    waiting = asyncio.create_task(agent.wait())
    with closing(agent.daemon.client()) as client:
        await asyncio.to_thread(client.remove_container, "cloudless-t1-1", force=True)
    (outcome,) = await asyncio.gather(waiting, return_exceptions=True)
    # The engine ends it first: that may be seen, or only that it is gone.
    assert isinstance(outcome, NotFound) or (isinstance(outcome, Instance) and outcome.signal == signal.SIGKILL)


async def test_what_is_not_this_agents_is_neither_adopted_nor_removed(agent: Agent) -> None:
    other = Agent(agent.daemon, "agent-2")
    client = agent.daemon.client()
    try:
        await other.start(task_id="t1")
        client.create_container(IMAGE, ["true"], name="stranger")
        assert await agent.executor.adopt() == ()
        with pytest.raises(NotFound):
            await agent.executor.wait("t1", 1)
        with pytest.raises(TemporaryError, match="does not belong to this agent"):
            await agent.start(task_id="t1")
        await agent.executor.remove("t1")
        await agent.executor.stop("t1", 1, grace_s=0)
        assert agent.states() == {"cloudless-t1-1": "running", "stranger": "created"}
    finally:
        client.close()
        await other.end()


async def test_a_container_that_never_started_is_not_adopted_but_its_attempt_continues(agent: Agent) -> None:
    await agent.start("exit 0", task_id="t0")  # the engine is warm
    client = agent.daemon.client()
    for task_id in ("t1", "t2"):
        labels = {"cloudless.task": task_id, "cloudless.attempt": "1", "cloudless.agent_id": "agent-1"}
        client.create_container(IMAGE, ["true"], name=f"cloudless-{task_id}-1", labels=labels)
    client.close()
    assert (await agent.start("exit 0", task_id="t1")).task_id == "t1"
    assert [one.task_id for one in await agent.executor.adopt()] == ["t0", "t1"]
    assert "cloudless-t2-1" not in agent.states()


async def test_the_ids_of_new_and_existing_containers_are_recorded(agent, tmp_path):
    await agent.end()
    agent.build = partial(DockerExecutor, id_files=ContainerIdFiles(tmp_path))
    agent.begin()
    labels = {"cloudless.task": "t1", "cloudless.attempt": "1", "cloudless.agent_id": "agent-1"}
    with agent.daemon.client() as client:
        client.create_container(IMAGE, ["true"], name="cloudless-t1-1", labels=labels)
    for task_id in ("t1", "t2"):
        await agent.start("exit 0", task_id=task_id)
    recorded = {path.name: path.read_text() for path in ContainerIdFiles(tmp_path).directory.iterdir()}
    assert recorded == {row["Labels"]["cloudless.task"]: row["Id"] for row in agent.daemon.containers()}


async def test_a_task_with_a_protected_volume_does_not_start_without_a_recorded_id(agent, tmp_path, monkeypatch):
    await agent.end()
    agent.build = partial(DockerExecutor, id_files=ContainerIdFiles(tmp_path))
    agent.begin()
    monkeypatch.setattr(Path, "write_bytes", Mock(side_effect=OSError("Too many open files")))
    spec = TaskSpec(image=IMAGE, command=("sleep", "600"))
    request = StartRequest(task_id="protected", attempt=1, spec=spec, has_protected_volume=True)
    with pytest.raises(ExecutorUnavailable, match="Too many open files"):
        await agent.executor.start(request)
    assert (await agent.start(task_id="other")).running
    await agent.until(lambda: agent.states() == {"cloudless-other-1": "running"})


async def test_a_later_attempt_ends_an_earlier_one_and_only_the_newest_are_kept(agent: Agent) -> None:
    await agent.start()
    await agent.start(attempt=2)
    assert agent.states() == {"cloudless-t1-2": "running"}
    with pytest.raises(TemporaryError, match="later attempt"):
        await agent.start(attempt=1)
    for attempt in (3, 4, 5):
        await agent.executor.stop("t1", attempt - 1, grace_s=0)
        await agent.wait(attempt=attempt - 1)
        await agent.start(attempt=attempt)
    assert agent.states() == {"cloudless-t1-4": "exited", "cloudless-t1-5": "running"}


@pytest.mark.parametrize("crash", [False, True], ids=["in order", "by a crash"])
async def test_containers_are_listed_again_after_an_engine_restart_and_nothing_runs_twice(
    agent: Agent, crash: bool
) -> None:
    await agent.start()
    waiting = asyncio.create_task(agent.executor.wait("t1", 1))
    await asyncio.to_thread(agent.daemon.kill if crash else agent.daemon.stop)
    await agent.until(lambda: agent.engine.connection_error)
    if crash:  # else it was seen to end before the engine did
        await agent.until(lambda: any("state unknown" in words for *_, words in agent.told))
        assert not waiting.done(), "what nobody can see has not ended"
    with pytest.raises(ExecutorUnavailable):
        await agent.executor.adopt()
    await asyncio.to_thread(agent.daemon.start)
    async with asyncio.timeout(DEADLINE_S):
        ended = await waiting
    assert not ended.running
    assert (ended.exit_code, ended.signal) == (-1, 0)
    assert ended.message.startswith("interrupted by a stop or restart of Docker")
    assert not crash or agent.told[-1] == ("t1", 1, "")
    again = await agent.start(attempt=1)
    assert not again.running, "an attempt that has ended is not begun again"
    await agent.start(attempt=2)
    assert agent.states() == {"cloudless-t1-1": "exited", "cloudless-t1-2": "running"}
    (_, adopted) = await agent.executor.adopt()
    assert (adopted.attempt, adopted.running) == (2, True)


async def test_a_frozen_engine_blocks_nobody_and_is_taken_up_again(agent: Agent) -> None:
    await agent.start()
    waiting = asyncio.create_task(agent.executor.wait("t1", 1))
    await asyncio.sleep(0)
    await agent.until(lambda: count_threads() <= 1)
    await agent.freeze()
    agent.engine.limits = replace(LIMITS, call_timeout_s=NEVER_S)  # only the failed probe can end the calls
    async with asyncio.timeout(DEADLINE_S / 2):
        calls = [asyncio.create_task(agent.executor.adopt()) for _ in range(3 * LIMITS.calls_max)]
        outcomes = await asyncio.gather(*calls, return_exceptions=True)
    assert all(isinstance(outcome, ExecutorUnavailable) for outcome in outcomes), outcomes
    assert agent.told[-1][:2] == ("t1", 1)
    assert "state unknown" in agent.told[-1][2]
    with pytest.raises(ExecutorUnavailable):
        await asyncio.wait_for(agent.executor.remove("t1"), DEADLINE_S / 2)
    # The loop is free all the while: a stop returns at once, and is carried out later.
    await agent.executor.stop("t1", 1, grace_s=DEADLINE_S / 2)
    assert count_threads() <= LIMITS.calls_max + 2
    assert not waiting.done()
    agent.thaw()
    async with asyncio.timeout(DEADLINE_S):
        ended = await waiting
    assert ended.signal == signal.SIGTERM
    await agent.until(lambda: count_threads() <= 1)


@pytest.mark.parametrize("limits", [replace(PATIENT, call_timeout_s=LIMITS.call_timeout_s)], ids=["short calls"])
async def test_containers_that_hang_make_their_own_tasks_unknown_and_no_others(agent: Agent) -> None:
    hung = ("t1", "t2", "t3")
    # What the engine asks about a container goes to its supervisor, which is its first process's parent.
    supervisors = [psutil.Process((await agent.start(task_id=task_id)).pid).parent() for task_id in hung]
    waits = [asyncio.create_task(agent.wait(task_id)) for task_id in hung]
    for supervisor in supervisors:
        assert supervisor
        supervisor.suspend()
    try:
        for task_id in hung:
            await agent.executor.stop(task_id, 1, grace_s=0.5)
        await agent.until(lambda: {task_id for task_id, _, words in agent.told if "state unknown" in words} == {*hung})
        agent.engine.limits = replace(PATIENT, call_timeout_s=NEVER_S)  # new calls about them never give up
        await agent.start("exit 7", task_id="well")
        assert (await agent.wait("well")).exit_code == 7
        assert not any(one.done() for one in waits)
    finally:
        for supervisor in supervisors:
            assert supervisor
            supervisor.resume()
    assert {ended.signal for ended in await asyncio.gather(*waits)} <= {signal.SIGTERM, signal.SIGKILL}


async def test_a_start_waits_for_a_frozen_engine_and_says_so_unless_it_is_stopped(agent: Agent) -> None:
    await agent.start("exit 0", task_id="warm")
    await agent.wait("warm")
    await agent.freeze()
    starting = asyncio.create_task(agent.start(task_id="t1"))
    stopped = asyncio.create_task(agent.start(task_id="t2"))
    await agent.until(
        lambda: {task_id for task_id, _, words in agent.told if words.startswith("waiting: ")} == {"t1", "t2"}
    )
    await agent.executor.stop("t2", 1, grace_s=1)
    with pytest.raises(ExecutorUnavailable):
        await stopped
    assert not starting.done()
    agent.thaw()
    assert (await starting).running
    assert agent.states() == {"cloudless-warm-1": "exited", "cloudless-t1-1": "running"}


async def test_who_is_cancelled_in_a_command_ends_though_the_engine_is_frozen(agent: Agent) -> None:
    await agent.start()
    attempt, begun = StartRequest(task_id="t1", attempt=1, spec=TaskSpec(command=("x",))), asyncio.Event()

    async def run() -> None:
        async with agent.executor.exec(ExecRequest(attempt=attempt, command=("sleep", "600"))):
            begun.set()
            await asyncio.Event().wait()

    running = asyncio.create_task(run())
    await agent.until(begun.is_set)
    await agent.freeze()
    running.cancel()
    await agent.until(running.done)
    agent.thaw()
    assert running.cancelled()


async def test_a_start_that_happens_after_it_was_given_up_is_undone(
    agent: Agent, monkeypatch: pytest.MonkeyPatch
) -> None:
    create = agent.executor._starter._create

    async def create_and_freeze(*arguments: Any) -> None:
        await create(*arguments)
        await agent.freeze()

    monkeypatch.setattr(agent.executor._starter, "_create", create_and_freeze)
    monkeypatch.setattr("cloudless.adapters.docker.start_prerequisites.SLOW_START_MAX_S", 0)
    with pytest.raises(ExecutorUnavailable):
        await agent.start()
    agent.thaw()
    await agent.until(lambda: agent.daemon.containers() == [])
    assert await agent.executor.adopt() == ()


async def test_a_start_continues_with_its_container_after_the_engine_has_stalled(agent, monkeypatch):
    start, stalled = agent.executor._starter._start_container, []

    async def stall_once(*arguments):
        if stalled:
            return await start(*arguments)
        stalled.extend(row["Id"] for row in agent.daemon.containers())
        await agent.freeze()
        try:
            return await start(*arguments)
        finally:
            agent.thaw()

    monkeypatch.setattr(agent.executor._starter, "_start_container", stall_once)
    assert (await agent.start()).running
    assert [row["Id"] for row in agent.daemon.containers()] == stalled
