"""Processes of an agent that is root run as unprivileged users of their own, from whom all else is safe."""

from __future__ import annotations

import asyncio
import os
import pwd
import shlex
from pathlib import Path

import pytest

from cloudless.adapters.process.dynamic_users import DYNAMIC_UID_RANGES, find_dynamic_uid_range
from cloudless.core.model import SecurityContext, TaskSpec
from cloudless.errors import PermanentError
from cloudless.ports import ExecRequest, StartRequest, TerminalSize
from tests.contracts.process_confinement_fixtures import Rig, directory, rig
from tests.contracts.task_id import TASK_ID
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.any_user

__all__ = ["directory", "rig"]

OWN = SecurityContext(run_as_non_root=True)


async def run_beside(rig: Rig, script: str, terminal: TerminalSize | None = None) -> list[str]:
    attempt = StartRequest(task_id=TASK_ID, attempt=1, spec=TaskSpec(command=("x",), security_context=OWN))
    request = ExecRequest(attempt=attempt, command=("sh", "-c", script), terminal=terminal)
    async with asyncio.timeout(DEADLINE_S), rig.executor.exec(request) as execution:
        return b"".join([chunk.data async for chunk in execution.output()]).decode().splitlines()


@pytest.mark.root
async def test_a_task_has_a_user_of_its_own_over_all_its_attempts(rig: Rig) -> None:
    script = "id -u; id -g; id -G; grep NoNewPrivs /proc/self/status; touch $HOME/a $TMPDIR/b c && ls $HOME"
    first = await rig.run(script, security_context=OWN)
    user = int(first[0])
    assert any(user in numbers for numbers in DYNAMIC_UID_RANGES)
    with pytest.raises(KeyError):
        pwd.getpwuid(user)
    assert first == [str(user)] * 3 + ["NoNewPrivs:\t1", "a", "c"]
    rig.restart()
    assert await rig.run("cat a; id -u", 2, security_context=OWN) == [str(user)]
    await rig.start("exec sleep 600", task_id="t2", security_context=OWN)
    assert (rig.root / "t2" / "home").stat().st_uid != user


@pytest.mark.root
async def test_a_task_of_before_runs_as_the_agent_as_it_did(rig: Rig) -> None:
    assert await rig.run("id -u") == ["0"]
    assert await rig.run("id -u", 2, security_context=SecurityContext(run_as_non_root=False)) == ["0"]


@pytest.mark.root
async def test_a_task_reads_nothing_of_other_tasks_or_of_its_agent(rig: Rig, directory: Path) -> None:
    other = await rig.start("echo secret > mine; echo secret; exec sleep 600", task_id="t2", security_context=OWN)
    (directory / "identity").mkdir(0o700)
    (directory / "identity" / "identity.pem").write_text("secret")
    task = rig.root / "t2"
    paths = [task / "home" / "mine", task / "1" / "stdout.log", directory / "identity" / "identity.pem"]
    words = shlex.join(["cat", *map(str, paths), f"/proc/{other.pid}/environ"])
    said = await rig.run(f"{words} 2>&1; kill {other.pid} 2>&1; ls {rig.root} 2>&1; true", security_context=OWN)
    refused = [line for line in said if "denied" in line or "not permitted" in line]
    assert len(refused) == len(paths) + 3, said
    assert "secret" not in said


@pytest.mark.root
async def test_a_task_and_a_command_beside_it_open_their_output_by_name(rig: Rig) -> None:
    await rig.start("echo out > /dev/stdout; echo err > /dev/stderr; exec sleep 600", security_context=OWN)
    script = "id -u; pwd; echo out > /dev/stdout; echo err > /dev/stderr"
    user = str(rig.home.stat().st_uid)
    assert sorted(await run_beside(rig, script)) == sorted([user, str(rig.home), "out", "err"])
    assert await run_beside(rig, "echo out > $(tty)", TerminalSize(rows=24, columns=80)) == ["out"]
    async with asyncio.timeout(DEADLINE_S):
        while sorted(await rig.read()) != ["err", "out"]:
            await asyncio.sleep(0.01)


@pytest.mark.root
async def test_a_task_may_listen_on_its_ports_below_1024(rig: Rig) -> None:
    async def start(attempt: int, port: int, **security: tuple[str, ...]) -> str:
        context = SecurityContext(run_as_non_root=True, **security)
        spec = TaskSpec(command=("grep", "CapEff", "/proc/self/status"), security_context=context)
        await rig.executor.start(StartRequest(task_id=TASK_ID, attempt=attempt, spec=spec, ports={"http": port}))
        await rig.wait(attempt)
        return (await rig.read())[0].removeprefix("CapEff:\t").lstrip("0")

    assert await start(1, 80) == "400"
    assert await start(2, 8080) == ""
    assert await start(3, 80, drop_capabilities=("ALL",)) == ""


@pytest.mark.root
async def test_a_task_gets_to_its_directory_where_the_way_is_closed(rig: Rig, directory: Path) -> None:
    if rig.executor.features["mounts"]:
        pytest.skip(rig.executor.features["mounts"])
    directory.chmod(0o700)
    (directory / "hidden").touch()
    script = f"pwd; touch $HOME/a $TMPDIR/b && ls $HOME; ls -A {directory} 2>&1 | grep -c hidden"
    await rig.start(f"{script}; exec sleep 600", security_context=OWN)
    async with asyncio.timeout(DEADLINE_S):
        while len(await rig.read()) < 3:
            await asyncio.sleep(0.01)
    assert await run_beside(rig, "pwd; ls $TMPDIR") == [str(rig.home), "b"]
    assert await rig.read() == [str(rig.home), "a", "0"]
    assert sorted(path.name for path in directory.iterdir()) == ["hidden", "tasks"], "seen by the task alone"


@pytest.mark.root
async def test_a_program_that_its_user_may_not_run_is_passed_over_or_named(rig: Rig, directory: Path) -> None:
    closed = directory / "closed"
    closed.mkdir(0o700)
    (closed / "id").write_text("#!/bin/sh\necho wrong\n")
    (closed / "id").chmod(0o755)
    spec = TaskSpec(command=(str(closed / "id"),), security_context=OWN)
    with pytest.raises(
        PermanentError,
        match=rf"cannot run the command {closed}/id as user \d+: Permission denied .*give all users access",
    ):
        await rig.executor.start(StartRequest(task_id=TASK_ID, attempt=1, spec=spec))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{closed}:{os.environ['PATH']}")
        spec = TaskSpec(command=("id", "-u"), security_context=OWN)
        await rig.executor.start(StartRequest(task_id=TASK_ID, attempt=2, spec=spec))
    assert (await rig.wait(2)).exit_code == 0
    assert await rig.read() != ["wrong"]


def test_users_are_taken_from_those_that_the_agent_has() -> None:
    whole, container, one = "0 0 4294967295\n", "0 100000 65536\n", "0 1000 1\n"
    assert find_dynamic_uid_range(whole, whole) == DYNAMIC_UID_RANGES[0]
    assert find_dynamic_uid_range(container, whole) == DYNAMIC_UID_RANGES[1]
    assert find_dynamic_uid_range(whole, one) is None
