"""Run every `sh` block of the failover demonstration in one Bash session, and check the results that it promises.

The session runs in a scratch directory that stands in for a fresh clone. The directory has the real `scripts/run`, but
its `scripts/setup` does nothing and its `.venv` links to the environment of the tests. `build_substitutions` lists the
only lines of the page that do not run as printed.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from cloudless.etcd.binary_lookup import EtcdBinary
from tests.architecture.tree import ROOT
from tests.integration.dev_cluster_fixtures import free_offset, leftovers, ports_in_use
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.integration

PAGE = ROOT / "docs" / "start" / "failover-demo.md"
FETCH_CONSOLE = """\
coproc CONSOLE { exec cloudless console --no-browser; }
console_pid=$CONSOLE_PID
read -r _ url <&"${CONSOLE[0]}"
curl -fsS "$url"
kill "$console_pid"
wait "$console_pid"
"""


def build_substitutions(port_offset: int) -> dict[str, str]:
    return {
        "scripts/run --detach": f"scripts/run --detach --port-offset {port_offset}",
        "cloudless console": FETCH_CONSOLE,
    }


def build_script(substitutions: dict[str, str]) -> str:
    """Return a script that runs all blocks, prints the heading of each section and stops at the first failure."""
    lines = ["set -euo pipefail"]
    for heading, block in re.findall(r"^(## [^\n]+)|^ *```sh\n(.*?)```", PAGE.read_text("utf-8"), re.M | re.S):
        lines += [f"echo '{heading}'"] if heading else block.splitlines()
    assert [line for line in substitutions if line not in lines] == [], "substituted lines are missing from the page"
    return "\n".join(substitutions.get(line, line) for line in lines)


def create_clone(clone: Path) -> None:
    (clone / "scripts").mkdir(parents=True)
    shutil.copy(ROOT / "scripts" / "run", clone / "scripts")
    (clone / "scripts" / "setup").write_text("#!/bin/sh\n", encoding="utf-8")
    (clone / "scripts" / "setup").chmod(0o755)
    (clone / ".venv").symlink_to(sys.prefix)
    (clone / "examples").symlink_to(ROOT / "examples")


def run_script(script: str, clone: Path, environment: dict[str, str], log: Path) -> dict[str, str]:
    """Run the script and return its output by section heading. Always stops the cluster and the console."""
    with log.open("w", encoding="utf-8") as output:
        shell = subprocess.Popen(
            ["bash", "-c", script],
            cwd=clone,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        with suppress(subprocess.TimeoutExpired):
            shell.wait(DEADLINE_S)
    finally:
        if shell.returncode != 0:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            shell.wait()
        if (clone / ".cloudless" / "dev").exists():
            down = [clone / ".venv" / "bin" / "cloudless", "dev", "down"]
            subprocess.run(down, cwd=clone, env=environment, timeout=DEADLINE_S, check=False)
    transcript = log.read_text("utf-8")
    assert shell.returncode == 0, transcript
    parts = re.split(r"^## (.+)\n", transcript, flags=re.M)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def find_greetings(output: str) -> list[str]:
    return re.findall(r"^(\w+) from agent-\d$", output, re.M)


def test_the_demonstration_works_as_printed(tmp_path: Path, binary: EtcdBinary) -> None:
    if shutil.which("curl") is None:
        pytest.skip("the demonstration requires curl")
    clone, home = tmp_path / "cloudless", tmp_path / "home"
    create_clone(clone)
    home.mkdir()
    port_offset = free_offset()
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(home),
        "LANG": "C.UTF-8",
        "CLOUDLESS_ETCD_BIN": str(binary.path),  # The new home directory has no etcd in its cache.
    }

    output = run_script(build_script(build_substitutions(port_offset)), clone, environment, tmp_path / "demo.log")

    assert re.findall(r"^(agent-\d) +READY", output["Start a cluster"], re.M) == ["agent-1", "agent-2", "agent-3"]
    assert len(re.findall(r"default/web +\d +RUNNING +yes", output["Deploy the application"])) == 2
    assert find_greetings(output["Send requests"]) == ["Hello"] * 2
    assert len(re.findall(r"^\[web-\w+\] Serving HTTP", output["Read the logs"], re.M)) == 2
    assert find_greetings(output["Scale the application"]) == ["Hello"] * 3
    assert find_greetings(output["Roll out an update"]) == ["Goodbye"] * 3
    assert find_greetings(output["Roll back the update"]) == ["Hello"] * 3

    failover = output["Kill the leader"]
    [killed] = re.findall(r"^(coordinator-\d) \(pid \d+\) received SIGKILL", failover, re.M)
    [leader] = re.findall(r"^leader +(coordinator-\d)", failover, re.M)
    assert leader != killed
    assert find_greetings(failover) == ["Hello"] * 4
    assert f"{killed} started" in failover

    assert "<title>cloudless</title>" in output["Open the console"]
    assert not (clone / ".cloudless" / "dev").exists()
    assert leftovers(clone) == []
    assert ports_in_use(port_offset) == []
