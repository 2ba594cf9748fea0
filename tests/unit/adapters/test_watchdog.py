"""What the watchdog beside an agent decides from what it was fed; `tests/processes` has it end real tasks."""

from __future__ import annotations

import errno
import fcntl
import os
import signal
import threading
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from cloudless.adapters.watchdog import client, program
from cloudless.adapters.watchdog.program import Watchdog
from cloudless.core.tasks.disconnect_timeout import TaskLimit
from cloudless.core.tasks.fence_lease import FenceDeadline
from tests.waiting import DEADLINE_S, stands_still, wait_until

LIMITED = {"executor": "process", "stop_after_s": 10.0, "grace_s": 2.0}
FREE = {"executor": "process", "stop_after_s": 60.0, "grace_s": 2.0}


@pytest.fixture
def watchdog(monkeypatch: pytest.MonkeyPatch) -> Watchdog:
    monkeypatch.setattr(program, "now_s", lambda: 1000.0)
    made = Watchdog("/nowhere", "/nowhere.sock", "a1")
    made.apply_update({"heard_s": 100.0, "tasks": {"limited": LIMITED, "free": FREE}})
    return made


def test_silence_dooms_whose_time_is_over_and_both_hours_count_from_the_last_answer(watchdog: Watchdog) -> None:
    watchdog.mark_expired(109.9)
    assert not watchdog.expired
    watchdog.mark_expired(110.0)
    assert watchdog.expired == {"limited": 112.0}
    watchdog.mark_expired(500.0)
    assert watchdog.expired == {"limited": 112.0, "free": 162.0}


def test_an_answer_in_time_that_was_late_to_be_fed_saves_the_task_and_a_late_one_does_not(watchdog: Watchdog) -> None:
    watchdog.mark_expired(111.0)
    watchdog.apply_update({"heard_s": 109.0})
    assert not watchdog.expired
    watchdog.apply_update({"heard_s": 119.0})
    assert watchdog.expired == {"limited": 121.0}
    watchdog.apply_update({"heard_s": 120.0, "tasks": {"free": FREE}})
    assert watchdog.expired == {"limited": 121.0}


def test_it_stays_with_the_agent_and_leaves_some_time_after_the_last_task_of_a_dead_one(
    watchdog: Watchdog, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(program, "now_s", lambda: 2000.0)
    assert not watchdog.is_done(15.0)
    watchdog.orphaned = True
    watchdog.shims.tasks_dir = str(tmp_path / "tasks")
    assert not watchdog.is_done(15.0)
    watchdog.busy_s, watchdog.checked_at_s = 1984.0, 2000.0
    assert watchdog.is_done(15.0)
    watchdog.busy_s = 1990.0
    assert not watchdog.is_done(15.0)
    monkeypatch.setattr(program, "is_host_halting", lambda: True)
    assert watchdog.is_done(15.0)


def test_one_whose_pipe_may_not_be_larger_is_fed_all_the_same(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The kernel refuses that to a user with a thousand pipes, as five hundred tasks have."""
    control = fcntl.fcntl

    def refuse(file: int, command: int, argument: int = 0) -> int:
        if command == fcntl.F_SETPIPE_SZ:
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
        return control(file, command, argument)

    monkeypatch.setattr(fcntl, "fcntl", refuse)
    fed = client.Watchdog(tmp_path, "/nowhere.sock", "a1")
    try:
        fed.feed(1.0, [TaskLimit(f"task-{number}", "process", 60.0, 10.0) for number in range(3_000)])
        assert fed._process is not None
        with pytest.raises(client.subprocess.TimeoutExpired):
            fed._process.wait(0.2)
    finally:
        if fed._process is not None:
            fed._process.kill()
            fed._process.wait()


async def test_deadlines_count_as_sent_only_after_the_watchdog_has_read_them(monkeypatch, tmp_path):
    deadline = FenceDeadline("db", 1, "process", 0.0, 0.0)
    sender = client.FenceWatchdog(tmp_path, "/nowhere.sock", "a1")
    try:
        await sender.send_deadlines([deadline])
        sender._process.send_signal(signal.SIGSTOP)
        wait_until(lambda: stands_still(sender._process.pid))
        monkeypatch.setattr(client, "SEND_TIMEOUT_S", 0.05)
        with pytest.raises(OSError, match="does not respond"):
            await sender.send_deadlines([replace(deadline, attempt=2)])
        assert sender._process.wait(DEADLINE_S) == -signal.SIGKILL
    finally:
        sender._process.kill()
        sender._process.wait()
        sender.close()


@pytest.mark.parametrize(("kill_at_s", "killed"), [(2000.0, []), (900.0, ["/containers/c/kill?signal=SIGKILL"])])
def test_a_late_response_of_docker_is_checked_against_the_current_deadline(watchdog, monkeypatch, kill_at_s, killed):
    requests, renewed = [], threading.Event()

    def set_deadline(at_s):
        watchdog.replace_deadlines([{"task_id": "db", "executor": "docker", "stop_at_s": at_s, "kill_at_s": at_s}])
        watchdog.mark_expired(1000.0)

    def respond(method, path):
        renewed.wait(DEADLINE_S)
        requests.append(path)
        return b'[{"Id": "c", "Labels": {"cloudless.task": "db"}}]'

    monkeypatch.setattr(watchdog.containers, "_request", respond)
    set_deadline(900.0)
    watchdog.stop_expired()
    set_deadline(kill_at_s)
    renewed.set()
    watchdog.containers.thread.join(DEADLINE_S)
    assert requests[1:] == killed


def test_a_hung_disk_delays_no_kill(watchdog, monkeypatch):
    killed, resumed = [], threading.Event()
    monkeypatch.setattr(watchdog.shims, "find", lambda task_id: resumed.wait() and [])
    monkeypatch.setattr(watchdog.cgroups, "kill", killed.append)
    watchdog.mark_expired(1000.0)
    try:
        watchdog.stop_expired()
        assert killed == ["limited", "free"]
    finally:
        resumed.set()


def test_an_old_watchdog_still_kills_a_task_after_the_agent_has_exited(tmp_path, monkeypatch):
    clock = Mock(return_value=100.0)
    monkeypatch.setattr(program, "now_s", clock)
    watchdog = program.Watchdog(str(tmp_path / "tasks"), "", "agent")
    watchdog.cgroups = Mock()
    watchdog.apply_update(
        {"deadlines": [{"task_id": "db", "executor": "process", "stop_at_s": 1015, "kill_at_s": 1020}]}
    )
    clock.return_value = 1000.0
    watchdog.stop_expired()
    watchdog.orphaned = True
    while not watchdog.is_done(program.LINGER_S) and clock.return_value < 1020:
        clock.return_value += 1
        watchdog.mark_expired(clock.return_value)
        watchdog.stop_expired()
    watchdog.cgroups.kill.assert_called_once_with("db")


def test_an_orphaned_watchdog_stays_until_a_pending_start_is_blocked(tmp_path, monkeypatch):
    clock = Mock(return_value=100.0)
    monkeypatch.setattr(program, "now_s", clock)
    (tmp_path / "db.gate").mkdir()
    watchdog = program.Watchdog(str(tmp_path / "tasks"), "", "agent", str(tmp_path))
    watchdog.shims, watchdog.containers = Mock(absent={"db"}, is_data_deleted=False), Mock(running=())
    watchdog.replace_deadlines([{"task_id": "db", "executor": "docker", "stop_at_s": 160, "kill_at_s": 165}])
    watchdog.orphaned = True
    while not watchdog.is_done(program.LINGER_S):
        clock.return_value += 1
        watchdog.mark_expired(clock.return_value)
        watchdog.stop_expired()
    assert 165 < clock.return_value <= 165 + program.LINGER_S + 1
    assert (tmp_path / "db.gate").is_symlink()
