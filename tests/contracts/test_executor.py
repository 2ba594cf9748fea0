"""What every executor promises: on processes, on containers where an engine can run, and on the fake.

Then what only real processes can show; what only containers can is in `tests/processes/test_docker_executor.py`.
"""

from __future__ import annotations

import asyncio
import json
import os
import resource
import signal
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import psutil
import pytest

from cloudless.adapters.host import procfs
from cloudless.adapters.process import ProcessExecutor
from cloudless.core.model import Instance, KillMode, Limits, TaskSpec
from cloudless.core.tasks.resource_usage import Usage
from cloudless.errors import NotFound, PermanentError, TemporaryError
from cloudless.ports import LogChunk, LogQuery, StartRequest
from tests.contracts.executor_fixtures import (
    FAKE,
    LOG_BYTES_MAX,
    REAL,
    Harness,
    end_all,
    root_of,
)
from tests.contracts.executor_fixtures import docker as docker
from tests.contracts.executor_fixtures import fake as fake
from tests.contracts.executor_fixtures import harness as harness
from tests.contracts.executor_fixtures import real as real
from tests.contracts.task_id import TASK_ID
from tests.waiting import DEADLINE_S, NEVER_S, until

pytestmark = pytest.mark.any_user


# --- every executor -----------------------------------------------------------------------------


async def test_a_started_attempt_runs_and_can_be_stopped(harness: Harness) -> None:
    instance = await harness.start("run")
    assert instance.running
    assert instance.pid > 0
    assert instance.started_at_ms > 0
    await harness.executor.stop(TASK_ID, 1, grace_s=DEADLINE_S)
    ended = await harness.wait()
    assert (ended.running, ended.exit_code, ended.signal) == (False, -1, signal.SIGTERM)
    assert ended.finished_at_ms >= ended.started_at_ms


async def test_starting_twice_starts_once(harness: Harness) -> None:
    first, second = await asyncio.gather(harness.start("run"), harness.start("run"))
    third = await harness.start("run")
    assert first.pid == second.pid == third.pid


async def test_an_ended_attempt_is_not_started_again(harness: Harness) -> None:
    await harness.start("exit 3")
    await harness.wait()
    again = await harness.start("exit 3")
    assert (again.running, again.exit_code) == (False, 3)


@pytest.mark.parametrize(("command", "code"), [("exit 0", 0), ("exit 3", 3)])
async def test_the_exit_code_is_kept(harness: Harness, command: str, code: int) -> None:
    await harness.start(command)
    assert (await harness.wait()).exit_code == code
    assert (await harness.wait()).exit_code == code


async def test_a_running_attempt_is_adopted_by_the_next_life(harness: Harness) -> None:
    started = await harness.start("run", ports={"http": 1234})
    harness.restart()
    (adopted,) = await harness.executor.adopt()
    assert (adopted.task_id, adopted.attempt, adopted.running) == (TASK_ID, 1, True)
    assert (adopted.pid, adopted.ports) == (started.pid, {"http": 1234})
    await harness.executor.stop(TASK_ID, 1, grace_s=DEADLINE_S)
    assert (await harness.wait()).signal == signal.SIGTERM


async def test_an_end_in_between_two_lives_keeps_its_exit_code(harness: Harness) -> None:
    await harness.start("exit 3")
    await harness.wait()
    harness.restart()
    (adopted,) = await harness.executor.adopt()
    assert (adopted.running, adopted.exit_code) == (False, 3)


async def test_who_ignores_the_polite_signal_is_killed_after_the_grace(harness: Harness) -> None:
    await harness.start("stubborn")
    if harness.commands is REAL:
        await until(lambda: "ready" in read_file(harness, "stdout.log"))
    await harness.executor.stop(TASK_ID, 1, grace_s=0.3)
    assert (await harness.wait()).signal == signal.SIGKILL


async def test_stop_does_not_wait_for_the_grace_period(harness: Harness) -> None:
    instance = await harness.start("stubborn")
    if harness.commands is REAL:
        await until(lambda: "ready" in read_file(harness, "stdout.log"))
    try:
        await asyncio.wait_for(harness.executor.stop(TASK_ID, 1, grace_s=NEVER_S), DEADLINE_S)
        assert [found.running for found in await harness.executor.adopt()] == [True]
    finally:
        if harness.commands is not FAKE:
            os.kill(instance.pid, signal.SIGKILL)


async def test_a_missing_command_is_permanent_and_named(harness: Harness) -> None:
    with pytest.raises(PermanentError, match="no-such-command"):
        await harness.start("no-such-command")
    assert await harness.executor.adopt() == ()


async def test_an_unknown_attempt_cannot_be_waited_for_and_stopping_it_is_harmless(harness: Harness) -> None:
    await harness.executor.stop(TASK_ID, 1, grace_s=0)
    with pytest.raises(NotFound):
        await harness.executor.wait(TASK_ID, 1)
    with pytest.raises(NotFound):
        await harness.read()


async def test_a_removed_task_is_forgotten_and_a_living_one_is_not_removed(harness: Harness) -> None:
    await harness.start("run")
    with pytest.raises(TemporaryError):
        await harness.executor.remove(TASK_ID)
    await harness.executor.stop(TASK_ID, 1, grace_s=1)
    await harness.wait()
    await harness.executor.remove(TASK_ID)
    await harness.executor.remove(TASK_ID)
    assert await harness.executor.adopt() == ()


async def test_output_can_be_read_whole_by_its_last_lines_and_followed_to_the_end(harness: Harness) -> None:
    await harness.start("print")
    await harness.wait()
    assert (await harness.read()).split(b"\n")[:2] == [b"line 0", b"line 1"]
    assert await harness.read(tail_lines=2) == b"line 8\nline 9\n"
    assert await harness.read(tail_lines=0) == b""
    assert await harness.read(tail_lines=100) == await harness.read(follow=True)


async def test_a_task_out_of_memory_says_so_with_its_limit(harness: Harness) -> None:
    if harness.commands is REAL and harness.executor.features["limit-memory"]:
        # This user cannot create control groups. The task must be rejected instead of running without its limit.
        with pytest.raises(PermanentError, match="this node cannot enforce the task's memory limit"):
            await harness.start("eat", limits=Limits(memory_mb=16))
        return
    await harness.start("eat", limits=Limits(memory_mb=16))
    ended = await harness.wait()
    assert (ended.exit_code, ended.signal) == (-1, signal.SIGKILL)
    # An engine may not hear of what happened within moments of the start.
    assert ended.message.replace(", possibly", "") == "the task was killed because it ran out of memory (limit 16 MB)"


async def read_parts(harness: Harness, **query: Any) -> list[LogChunk]:
    async with asyncio.timeout(DEADLINE_S):
        return [chunk async for chunk in harness.executor.read_logs(TASK_ID, LogQuery(**query))]


async def test_output_says_when_it_was_written_and_by_which_attempt(harness: Harness) -> None:
    before_ms = time.time_ns() // 1_000_000
    await harness.start("print")
    await harness.wait()
    parts = await read_parts(harness, timestamps=True)
    assert b"".join(part.data for part in parts) == await harness.read()
    assert {part.attempt for part in parts} == {1}
    assert all(before_ms - 1 <= part.at_ms <= time.time_ns() // 1_000_000 + 1 for part in parts)
    assert {part.at_ms for part in await read_parts(harness)} == {0}, "not asked for"


async def test_output_can_be_read_from_a_moment_on(harness: Harness) -> None:
    await harness.start("print")
    await harness.wait()
    # Output is timed to a tenth of a second.
    now_ms = time.time_ns() // 1_000_000 + 200
    assert await read_parts(harness, since_ms=now_ms) == []
    assert b"".join(p.data for p in await read_parts(harness, since_ms=now_ms - 60_000)) == await harness.read()
    last = await read_parts(harness, since_ms=now_ms - 60_000, tail_lines=1)
    assert b"".join(part.data for part in last) == b"line 9\n"


async def test_resource_usage_is_reported_while_a_task_runs(harness: Harness) -> None:
    async def measured() -> Usage:
        async with asyncio.timeout(DEADLINE_S):
            while not (found := await harness.executor.measure_usage([TASK_ID, "t9"])):
                await asyncio.sleep(0.01)  # a busy engine may not say it in time
        assert found.keys() == {TASK_ID}
        return found[TASK_ID]

    await harness.start("run")
    async with asyncio.timeout(DEADLINE_S):
        while (before := await measured()).memory_bytes <= 10_000:
            await asyncio.sleep(0.01)  # The kernel reports no resident memory for a program that is still being loaded.
    assert before.cpu_s >= 0
    assert (await measured()).cpu_s >= before.cpu_s
    await harness.executor.stop(TASK_ID, 1, grace_s=1)
    await harness.wait()
    assert await harness.executor.measure_usage([TASK_ID]) == {}


# --- real processes -----------------------------------------------------------------------------


def read_file(harness: Harness, name: str, attempt: int = 1) -> str:
    path = root_of(harness) / TASK_ID / str(attempt) / name
    return path.read_text() if path.exists() else ""


def state_of(harness: Harness) -> dict[str, Any]:
    document: dict[str, Any] = json.loads(read_file(harness, "state.json"))
    return document


async def start_shell(harness: Harness, script: str) -> Instance:
    spec = TaskSpec(command=("sh", "-c", script), stop_grace_s=0.5)
    instance: Instance = await harness.executor.start(StartRequest(task_id=TASK_ID, attempt=1, spec=spec))
    return instance


async def test_a_process_starts_in_its_directory_and_ends_by_its_stop_signal(real: Harness, tmp_path: Path) -> None:
    script = "trap 'exit 7' INT; pwd; while :; do sleep 0.05; done"
    spec = TaskSpec(command=("sh", "-c", script), working_dir=str(tmp_path), stop_signal="SIGINT")
    await real.executor.start(StartRequest(task_id=TASK_ID, attempt=1, spec=spec))
    while await real.read() != f"{tmp_path}\n".encode():
        await asyncio.sleep(0.02)
    await real.executor.stop(TASK_ID, 1, grace_s=DEADLINE_S)
    assert (await real.wait()).exit_code == 7
    nowhere = replace(spec, working_dir=str(tmp_path / "nowhere"))
    with pytest.raises(PermanentError, match="workingDir setting: No such file"):
        await real.executor.start(StartRequest(task_id="t2", attempt=1, spec=nowhere))


async def test_what_was_printed_before_the_last_restart_can_be_read(harness: Harness) -> None:
    async def read(previous: bool) -> bytes:
        chunks = harness.executor.read_logs(TASK_ID, LogQuery(previous=previous, follow=previous))
        return b"".join([chunk.data async for chunk in chunks])

    await harness.start("print")
    await harness.wait()
    with pytest.raises(NotFound, match=f"task {TASK_ID} has no logs from a previous run on this node"):
        await read(previous=True)
    await harness.start("exit 0", attempt=2)
    await harness.wait(2)
    assert await read(previous=False) == b""
    assert (await read(previous=True)).startswith(b"line 0\nline 1\n")


async def test_logs_can_be_read_by_attempt_number(harness: Harness) -> None:
    async def read_attempts(attempt: int, *, follow: bool = False) -> set[int]:
        query = LogQuery(attempt=attempt, follow=follow, timestamps=True)
        return {chunk.attempt async for chunk in harness.executor.read_logs(TASK_ID, query)}

    for attempt in (2, 3):
        await harness.start("print", attempt=attempt)
        await harness.wait(attempt)
    assert await read_attempts(2) == {2}
    assert await read_attempts(2, follow=True) == await read_attempts(1, follow=True) == {2, 3}
    with pytest.raises(NotFound):
        await read_attempts(1)


async def test_grandchildren_that_left_the_group_are_gone_after_the_grace(real: Harness) -> None:
    await start_shell(
        real,
        """trap "" TERM
        (trap "" TERM; sleep 600 & echo $! >> pids; wait) &
        setsid sh -c 'trap "" TERM; sleep 600 & echo $! >> pids; wait' &
        setsid setsid sh -c 'echo $$ >> pids; exec sleep 600' &
        wait; wait; wait""",
    )
    pids_file = root_of(real) / TASK_ID / "home" / "pids"
    await until(lambda: pids_file.exists() and pids_file.read_text().count("\n") == 3)
    shim = psutil.Process(state_of(real)["shim_pid"])
    family = shim.children(recursive=True)
    assert {int(pid) for pid in pids_file.read_text().split()} <= {process.pid for process in family}
    await real.executor.stop(TASK_ID, 1, grace_s=0.3)
    assert (await real.wait()).signal == signal.SIGKILL
    assert [process for process in family if process.is_running()] == []


@pytest.mark.parametrize(("mode", "finished"), [(KillMode.MIXED, True), (KillMode.CONTROL_GROUP, False)])
async def test_the_main_process_is_asked_first_so_that_its_workers_finish(
    real: Harness, mode: KillMode, finished: bool
) -> None:
    # The worker starts after the trap is set, and can finish only after the main process has received the signal.
    worker = "echo > begun; until [ -e signaled ]; do sleep 0.01; done; echo > done"
    script = f"trap 'echo > signaled' TERM; ({worker}) & wait; wait"
    spec = TaskSpec(command=("sh", "-c", script), stop_grace_s=NEVER_S, kill_mode=mode)
    await real.executor.start(StartRequest(task_id=TASK_ID, attempt=1, spec=spec))
    home = root_of(real) / TASK_ID / "home"
    await until((home / "begun").exists)
    await real.executor.stop(TASK_ID, 1, grace_s=NEVER_S)
    await real.wait()
    assert (home / "signaled").exists()
    assert (home / "done").exists() is finished


async def test_what_the_main_process_leaves_behind_is_asked_next(real: Harness) -> None:
    left = "(trap 'echo > asked; exit' TERM; echo > ready; while :; do sleep 0.02; done) & exec sleep 600"
    spec = TaskSpec(command=("sh", "-c", left), stop_grace_s=20.0, kill_mode=KillMode.MIXED)
    await real.executor.start(StartRequest(task_id=TASK_ID, attempt=1, spec=spec))
    home = root_of(real) / TASK_ID / "home"
    await until((home / "ready").exists)
    await real.executor.stop(TASK_ID, 1, grace_s=20.0)
    assert (await real.wait()).signal == signal.SIGTERM
    assert (home / "asked").exists()


async def test_what_a_command_leaves_behind_is_ended_with_it_and_its_exit_code_is_kept(real: Harness) -> None:
    await start_shell(real, "setsid sleep 600 & echo $! > left; exit 4")
    assert (await real.wait()).exit_code == 4
    assert not psutil.pid_exists(int((root_of(real) / TASK_ID / "home/left").read_text()))


async def test_a_killed_supervisor_takes_the_task_with_it_and_says_so(real: Harness) -> None:
    await start_shell(real, "setsid sleep 600 & echo $! > left; sleep 600")
    left = root_of(real) / TASK_ID / "home/left"
    await until(lambda: left.exists() and left.read_text().strip())
    state = state_of(real)
    os.kill(state["shim_pid"], signal.SIGKILL)
    ended = await real.wait()
    assert (ended.exit_code, ended.signal) == (-1, signal.SIGKILL)
    assert "supervisor process was killed" in ended.message
    await until(lambda: not psutil.pid_exists(state["pid"]))
    await until(lambda: not is_alive(int(left.read_text())))
    assert await real.wait() == ended


def is_alive(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


@pytest.mark.parametrize("fact", ["shim_start_ticks", "boot_id"])
async def test_a_stranger_with_the_same_pid_is_neither_adopted_nor_signalled(real: Harness, fact: str) -> None:
    stranger = await asyncio.create_subprocess_exec("sleep", "600")
    try:
        await start_shell(real, "exit 0")
        await real.wait()
        directory = root_of(real) / TASK_ID / "1"
        (directory / "exit.json").unlink()
        state = state_of(real)
        state["shim_pid"] = stranger.pid
        state["shim_start_ticks"] = procfs.start_ticks(stranger.pid)
        state[fact] = {"shim_start_ticks": 1, "boot_id": "another boot"}[fact]
        (directory / "state.json").write_text(json.dumps(state))
        real.restart()
        (adopted,) = await real.executor.adopt()
        assert not adopted.running
        assert ("reboot" in adopted.message) == (fact == "boot_id")
        await real.executor.stop(TASK_ID, 1, grace_s=0)
        assert stranger.returncode is None
    finally:
        stranger.kill()
        await stranger.wait()


@contextmanager
def no_more_files() -> Iterator[None]:
    """Let this process open no file."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    lowest_free = os.open("/dev/null", os.O_RDONLY)
    os.close(lowest_free)
    resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


async def test_what_cannot_be_looked_at_has_not_ended(real: Harness) -> None:
    started = await real.start("run")
    with no_more_files(), pytest.raises(OSError, match="Too many open files"):
        await real.wait()
    await real.start("run", task_id="t2")
    state = root_of(real) / TASK_ID / "1/state.json"
    state.rename(state.with_name("kept"))
    state.symlink_to(state)  # no reading of this ends well
    assert [one.task_id for one in await real.executor.adopt()] == ["t2"]
    state.with_name("kept").replace(state)
    found, _ = await real.executor.adopt()
    assert (found.task_id, found.running, found.pid) == (TASK_ID, True, started.pid)


async def test_a_later_attempt_ends_an_earlier_one_without_control_groups_too(tmp_path: Path) -> None:
    root = tmp_path / "tasks"
    executor = ProcessExecutor(root, cgroup_parent="none")
    try:
        for attempt in (1, 2):
            spec = TaskSpec(command=("sleep", "600"))
            await executor.start(StartRequest(task_id=TASK_ID, attempt=attempt, spec=spec))
        assert [(one.attempt, one.running) for one in await executor.adopt()] == [(1, False), (2, True)]
    finally:
        await end_all(root)
        executor.close()


async def test_a_crash_between_directory_and_spawn_is_resolved_on_adoption(real: Harness) -> None:
    attempt = root_of(real) / TASK_ID / "1"
    attempt.mkdir(parents=True)
    assert await real.executor.adopt() == ()
    assert not attempt.exists()
    attempt.mkdir()
    (attempt / "lock").touch()
    assert (await real.start("run")).running


async def test_a_task_gets_a_clean_environment_its_ports_and_a_directory_of_its_own(
    real: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CLOUDLESS_JOIN_TOKEN", "secret")
    monkeypatch.setenv("AWS_SECRET", "secret")
    await real.executor.start(
        StartRequest(
            task_id=TASK_ID,
            attempt=1,
            spec=TaskSpec(
                command=("sh", "-c", "env; pwd; echo port $(CLOUDLESS_PORT_WEB_UI)"),
                env={"OWN": "at $(CLOUDLESS_PORT_WEB_UI)", "CLOUDLESS_NODE_ID": "forged"},
            ),
            env={"CLOUDLESS_NODE_ID": "n1"},
            ports={"web-ui": 4711},
        )
    )
    await real.wait()
    lines = (await real.read()).decode().split("\n")
    work = root_of(real) / TASK_ID / "home"
    assert {"OWN=at 4711", "CLOUDLESS_NODE_ID=n1", f"CLOUDLESS_TASK_ID={TASK_ID}", "CLOUDLESS_PORT_WEB_UI=4711"} <= {
        *lines
    }
    assert {f"HOME={work}", f"TMPDIR={work.parent / 'tmp'}", str(work), "port 4711"} <= {*lines}
    assert not [line for line in lines if "secret" in line]
    assert stat.S_IMODE((root_of(real) / TASK_ID).stat().st_mode) == 0o700


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (("./nowhere",), "command not found: ./nowhere"),
        (("/etc/passwd",), "not executable: /etc/passwd"),
        (("/tmp",), "not executable: /tmp"),
        ((), "no command"),
        (("echo", "$(CLOUDLESS_PORT_NONE)"), "does not match any port"),
        (("\0",), "is not a valid command"),
    ],
)
async def test_what_can_never_start_says_why(real: Harness, command: tuple[str, ...], words: str) -> None:
    with pytest.raises(PermanentError, match=words.replace("$", ".")):
        await real.executor.start(StartRequest(task_id=TASK_ID, attempt=1, spec=TaskSpec(command=command)))


async def test_a_missing_interpreter_is_detected_by_the_kernel_and_reported(real: Harness, tmp_path: Path) -> None:
    script = tmp_path / "script"
    script.write_text("#!/no/such/interpreter\n")
    script.chmod(0o755)
    with pytest.raises(PermanentError, match="interpreter"):
        await real.executor.start(StartRequest(task_id=TASK_ID, attempt=1, spec=TaskSpec(command=(str(script),))))
    assert await real.executor.adopt() == ()


@pytest.mark.parametrize("task_id", ["", "..", ".hidden", "a/b", "x" * 200])
async def test_a_task_id_cannot_point_elsewhere(real: Harness, task_id: str) -> None:
    with pytest.raises(PermanentError):
        await real.executor.start(StartRequest(task_id=task_id, attempt=1, spec=TaskSpec(command=("true",))))


async def test_output_is_rotated_and_its_tail_is_read_across_both_files(real: Harness) -> None:
    await start_shell(real, "seq 1 60000")
    await real.wait()
    directory = root_of(real) / TASK_ID / "1"
    sizes = [(directory / name).stat().st_size for name in ("stdout.log", "stdout.log.1")]
    assert all(0 < size <= LOG_BYTES_MAX + 65_536 for size in sizes)
    lines = (await real.read(tail_lines=3000)).split()
    kept = (await real.read()).split()
    assert lines == kept[-len(lines) :]
    assert lines[-1] == b"60000"
    assert [int(line) for line in lines[1:]] == list(range(int(lines[1]), 60001))


async def test_a_flood_of_output_holds_nobody_up_and_fills_nothing(real: Harness) -> None:
    await start_shell(real, "yes")
    other = await real.start("exit 3", task_id="t2")
    assert other.attempt == 1
    assert (await real.wait(task_id="t2")).exit_code == 3
    async with asyncio.timeout(DEADLINE_S):
        count = 0
        async for chunk in real.executor.read_logs(TASK_ID, LogQuery(tail_lines=10, follow=True)):
            assert len(chunk.data) <= 64 * 1024
            count += 1
            if count == 5:
                break
    await real.executor.stop(TASK_ID, 1, grace_s=1)
    await real.wait()
    size = sum(path.stat().st_size for path in (root_of(real) / TASK_ID / "1").iterdir())
    assert size < 4 * (LOG_BYTES_MAX + 65_536)


async def test_following_logs_continues_until_the_task_exits(real: Harness) -> None:
    await start_shell(real, "echo first; while [ ! -e go ]; do sleep 0.01; done; echo second >&2")
    seen: list[LogChunk] = []
    async with asyncio.timeout(DEADLINE_S):
        async for chunk in real.executor.read_logs(TASK_ID, LogQuery(follow=True)):
            seen.append(chunk)
            (root_of(real) / TASK_ID / "home" / "go").touch()
    assert seen == [LogChunk("stdout", b"first\n", 1), LogChunk("stderr", b"second\n", 1)]


async def test_lines_written_apart_have_times_apart_over_a_rotation_too(real: Harness) -> None:
    async def resume_after(output: bytes, gate: str) -> int:
        """Resume the task 400 ms after the shim has logged `output`. Return the time of resuming."""
        async with asyncio.timeout(DEADLINE_S):
            while not (await real.read(tail_lines=1)).endswith(output):
                await asyncio.sleep(0.01)
        resume_ms = time.time_ns() // 1_000_000 + 400
        await until(lambda: time.time_ns() // 1_000_000 >= resume_ms)
        (root_of(real) / TASK_ID / "home" / gate).touch()
        return resume_ms

    pause = "pause() { until [ -e $1 ]; do sleep 0.01; done; }"
    await start_shell(real, f"{pause}; echo early; pause numbers; seq 1 45000; pause late; echo late")
    numbers_ms = await resume_after(b"early\n", "numbers")
    late_ms = await resume_after(b"45000\n", "late")
    ended = await real.wait()
    assert (root_of(real) / TASK_ID / "1/stdout.log.1.times").exists()
    parts = await read_parts(real, timestamps=True)
    times = [part.at_ms for part in parts]
    assert times == sorted(times)
    assert parts[-1].data == b"late\n"
    assert numbers_ms <= parts[-2].at_ms <= late_ms - 400
    assert late_ms <= parts[-1].at_ms <= ended.finished_at_ms
    (late,) = await read_parts(real, since_ms=parts[-1].at_ms)
    assert late.data == b"late\n"
    both = b"".join(part.data for part in await read_parts(real, since_ms=parts[-2].at_ms - 200))
    assert both.endswith(b"45000\nlate\n")
    notes = (root_of(real) / TASK_ID / "1/stdout.log.times").stat().st_size
    assert 0 < notes <= 16 * 10 * 10, "ten a second at most"


async def test_only_the_newest_attempts_are_kept(real: Harness) -> None:
    for attempt in range(1, 5):
        await real.start("exit 3", attempt=attempt)
        await real.wait(attempt)
    assert [instance.attempt for instance in await real.executor.adopt()] == [3, 4]


async def test_a_directory_that_cannot_be_written_is_a_temporary_fault(tmp_path: Path) -> None:
    blocked = tmp_path / "file"
    blocked.write_text("")
    executor = ProcessExecutor(blocked / "tasks")
    with pytest.raises(TemporaryError, match=r"cannot start the task \(state directory"):
        await executor.start(StartRequest(task_id=TASK_ID, attempt=1, spec=TaskSpec(command=("true",))))
    executor.close()


async def test_a_shim_is_small_and_idle(real: Harness) -> None:
    await real.start("run")
    shim = psutil.Process(state_of(real)["shim_pid"])
    memory = shim.memory_full_info()
    # A bare interpreter has 8.4 MB resident, 2.6 MB of them its own; the rest is shared by all shims.
    assert memory.rss < 11 * 1024**2
    assert memory.uss < 4.5 * 1024**2


async def test_an_exit_is_reported_even_if_the_exit_code_cannot_be_written_to_disk(real: Harness) -> None:
    await start_shell(real, "while [ ! -e go ]; do sleep 0.01; done; exit 7")
    home, directory = root_of(real) / TASK_ID / "home", root_of(real) / TASK_ID / "1"
    (directory / "exit.json").mkdir()  # a file cannot be renamed to it
    (home / "go").touch()
    ended = await real.wait()
    assert (ended.running, ended.exit_code, ended.signal) == (False, 7, 0)
    real.restart()
    (adopted,) = await real.executor.adopt()
    assert (adopted.running, adopted.exit_code) == (False, 7), "the next life of the agent is told the same"
    (directory / "exit.json").rmdir()
    await until(lambda: (directory / "exit.json").is_file())
    assert (await real.wait()).exit_code == 7
