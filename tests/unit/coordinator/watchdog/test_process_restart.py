"""A process restarts itself in place, even when its event loop is stalled."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from cloudless.coordinator.watchdog.process_restart import RESTARTS_ENV_VAR, RestartHistory, read_restarts
from tests.waiting import DEADLINE_S

AGAIN = """
import os, sys
from cloudless.coordinator.watchdog.process_restart import (
    RestartHistory, read_restarts, restart_process, schedule_restart
)
print(os.getpid(), *sys.argv[1:], read_restarts(os.environ), flush=True)
if read_restarts(os.environ).total == 0:
    os.set_inheritable(os.open("/dev/null", os.O_RDONLY), True)
    %s
print(sorted(os.listdir("/proc/self/fd"))[:-1])
"""
BLOCKED = """
    import asyncio, threading
    from cloudless.coordinator.watchdog.loop_watchdog import LoopWatchdog
    async def main():
        loop = asyncio.get_running_loop()
        LoopWatchdog(
            loop, lambda reason: restart_process(RestartHistory().with_restart("stood still")), poll_period_s=0.05
        ).start()
        await asyncio.sleep(1.0)
        print("ticks", flush=True)
        threading.Lock().acquire() and threading.Event().wait()
    asyncio.run(main())
"""
LATER = (
    "schedule_restart(0.1, RestartHistory().with_restart('stood still')); import threading; threading.Event().wait()"
)


@pytest.mark.extended
@pytest.mark.parametrize(
    "how", ["restart_process(RestartHistory().with_restart('stood still'))", LATER, BLOCKED.strip()]
)
def test_the_next_process_has_the_same_pid_and_arguments_and_knows_why(how: str, tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text(AGAIN % how)
    ran = subprocess.run(
        [sys.executable, program, "run", "a b"], capture_output=True, text=True, timeout=DEADLINE_S, check=True,
        cwd=Path.cwd(), env={"PYTHONPATH": str(Path.cwd())},
    )  # fmt: skip
    first, *_, last, files = ran.stdout.splitlines()
    assert first.split()[0] == last.split()[0]
    assert "run a b RestartHistory(total=1, in_a_row=1, reason='stood still')" in last
    assert files == "['0', '1', '2']", "no file is left open"
    assert ("ticks" in ran.stdout) == (how == BLOCKED.strip())


def test_a_process_that_cannot_restart_itself_exits_so_that_its_supervisor_can(tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text(AGAIN % f"sys.executable = '/nowhere/python'; {LATER}")
    ran = subprocess.run(
        [sys.executable, program], capture_output=True, text=True, timeout=DEADLINE_S, check=False, cwd=Path.cwd(),
        env={"PYTHONPATH": str(Path.cwd())},
    )  # fmt: skip
    assert ran.returncode == 1
    assert "cannot restart itself" in ran.stderr


@pytest.mark.parametrize("left", ["", "{", "[]", '{"other": 1}'])
def test_what_cannot_be_read_counts_as_no_restart(left: str) -> None:
    assert read_restarts({RESTARTS_ENV_VAR: left}) == RestartHistory()
