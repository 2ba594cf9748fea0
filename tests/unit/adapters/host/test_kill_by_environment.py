"""Leftover processes are found by their environment, even while they start another program."""

import os
import signal
import subprocess
import uuid

import pytest

from cloudless.adapters.host import procfs

EXEC_FOREVER = 'exec sh -c "$0" "$0"'


@pytest.fixture
def start():
    processes = []

    def start(value, *command):
        processes.append(subprocess.Popen(command, env={"MARK": value, "PATH": os.defpath}))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        process.wait()


def exit_status(process):
    """Return the signal that ended the process: SIGTERM if it was still running."""
    process.terminate()
    return -process.wait()


def test_processes_are_killed_while_they_call_exec(start):
    for _ in range(30):
        mark = uuid.uuid4().hex
        process = start(mark, "sh", "-c", EXEC_FOREVER, EXEC_FOREVER)
        procfs.kill_by_environment(f"MARK={mark}")
        assert exit_status(process) == signal.SIGKILL


def test_other_values_and_older_processes_are_not_killed(start):
    mark = uuid.uuid4().hex
    exact, longer, older = (start(value, "sleep", "600") for value in (mark, f"{mark}-2", f"old-{mark}"))
    procfs.kill_by_environment(f"MARK={mark}\0")
    procfs.kill_by_environment(f"MARK=old-{mark}", since_ticks=procfs.start_ticks(older.pid) + 1)
    assert list(map(exit_status, (exact, longer, older))) == [signal.SIGKILL, signal.SIGTERM, signal.SIGTERM]
