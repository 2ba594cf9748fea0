"""A freeze always ends, whichever of the processes that control it fails."""

import asyncio
import secrets
import signal
import subprocess
import sys

import psutil
import pytest

from cloudless.adapters.volume_backups import freezer
from cloudless.adapters.volume_backups.freeze import build_plan, run_frozen
from cloudless.agent.backups.crash_recovery import FREEZE_JOURNAL, clean_up_capture
from cloudless.errors import BackupError
from tests.waiting import NEVER_S, stands_still, until, wait_until

pytestmark = pytest.mark.root

HIERARCHIES = [name for name in ("", "unified", "freezer") if (freezer.CGROUP_ROOT / name / "cgroup.procs").exists()]
AGENT = """
import asyncio, pathlib, sys
from cloudless.adapters.volume_backups.freeze import build_plan, run_frozen

async def hang():
    print("frozen", flush=True)
    sys.stdin.readline()

sys.stdin.readline()
plan = build_plan([pathlib.Path(sys.argv[1])], [], float(sys.argv[3]))
asyncio.run(run_frozen(plan, pathlib.Path(sys.argv[2]), hang))
"""


@pytest.fixture(params=HIERARCHIES)
def cgroup(request):
    path = freezer.CGROUP_ROOT / request.param / f"cloudless-test-{secrets.token_hex(4)}"
    path.mkdir()
    with subprocess.Popen(["sleep", "3600"]) as process:
        (path / "cgroup.procs").write_text(str(process.pid))
        yield path
        freezer.thaw(path)
        process.kill()
    path.rmdir()


@pytest.fixture
def unit():
    """A cgroup in the hierarchy in which systemd tracks the processes of a service."""
    name = next(name for name in ("", "unified", "systemd") if (freezer.CGROUP_ROOT / name / "cgroup.procs").exists())
    path = freezer.CGROUP_ROOT / name / f"cloudless-test-{secrets.token_hex(4)}.service"
    path.mkdir()
    yield path
    path.rmdir()


@pytest.fixture
def start_agent(cgroup, unit, tmp_path):
    """Start a process that freezes the cgroup and then blocks its event loop until it reads a line."""
    agents = []

    def start(timeout_s=NEVER_S):
        command = [sys.executable, "-c", AGENT, cgroup, tmp_path / FREEZE_JOURNAL, str(timeout_s)]
        agent = psutil.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0)
        agents.append(agent)
        (unit / "cgroup.procs").write_text(str(agent.pid))
        agent.stdin.write(b"\n")
        agent.stdout.readline()
        return agent

    yield start
    for agent in agents:
        if agent.poll() is None:
            agent.kill()
            agent.communicate()


def test_killing_every_process_of_the_agents_service_ends_the_freeze(cgroup, unit, start_agent):
    agent = start_agent()
    assert freezer.is_frozen(cgroup)
    assert (unit / "cgroup.procs").read_text().split() == [str(agent.pid)]
    agent.kill()
    wait_until(lambda: not freezer.is_frozen(cgroup))


def test_the_deadline_holds_while_the_agent_hangs_and_the_late_result_is_rejected(cgroup, start_agent):
    agent = start_agent(0.3)
    wait_until(lambda: not freezer.is_frozen(cgroup))
    assert b"within the freeze timeout" in agent.communicate(b"\n")[1]


def test_the_agent_ends_the_freeze_if_the_guard_is_killed(cgroup, start_agent):
    agent = start_agent()
    agent.children()[0].kill()
    assert b"the freeze ended before" in agent.communicate(b"\n")[1]
    assert not freezer.is_frozen(cgroup)


def test_the_next_agent_ends_the_freeze_if_both_processes_are_killed(cgroup, start_agent, tmp_path):
    agent = start_agent()
    agent.send_signal(signal.SIGSTOP)
    wait_until(lambda: stands_still(agent.pid))
    agent.children()[0].kill()
    agent.kill()
    agent.communicate()
    assert freezer.is_frozen(cgroup)
    clean_up_capture(tmp_path)
    assert not freezer.is_frozen(cgroup)


async def test_an_early_thaw_fails_the_operation(cgroup, tmp_path):
    with pytest.raises(BackupError, match="the freeze ended before"):
        await run_frozen(
            build_plan([cgroup], [], NEVER_S), tmp_path / "j", lambda: asyncio.to_thread(freezer.thaw, cgroup)
        )


async def test_cancellation_ends_the_freeze(cgroup, tmp_path):
    plan = build_plan([cgroup], [], NEVER_S)
    backup = asyncio.create_task(run_frozen(plan, tmp_path / "j", lambda: asyncio.sleep(NEVER_S)))
    await until(lambda: freezer.is_frozen(cgroup))
    backup.cancel()
    await asyncio.wait((backup,))
    assert backup.cancelled()
    assert not freezer.is_frozen(cgroup)


async def test_a_task_that_a_user_has_paused_stays_paused(cgroup, tmp_path):
    assert freezer.freeze(cgroup, float("inf"))
    await run_frozen(build_plan([cgroup], [], NEVER_S), tmp_path / "j", lambda: asyncio.sleep(0))
    assert freezer.is_frozen(cgroup)
