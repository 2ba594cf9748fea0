"""Time the commands that Docker Compose lacks. Each function returns seconds, and verifies the result."""

from __future__ import annotations

import subprocess
import time
from functools import partial

from tests.bench.deploy.laptop import LAPTOP
from tests.bench.remote.project import Project, require
from tests.bench.remote.setup import Laptop
from tests.integration.console_page import chromium

_LIBRARY_CALL = """
import sys, time, cloudless
with cloudless.connect() as cluster:
    cluster.compose.ps(sys.argv[1])
    started_s = time.perf_counter()
    services = cluster.compose.ps(sys.argv[1])
    print(time.perf_counter() - started_s, len(services))
"""


def time_status(laptop: Laptop, project: Project) -> float:
    return _time_output(laptop, project, ("status",), f"\n{project.name} ")


def time_plan(laptop: Laptop, project: Project) -> float:
    return _time_output(laptop, project, ("plan",), "web may change")


def time_backups(laptop: Laptop, project: Project) -> float:
    return _time_output(laptop, project, ("backup", "list"), f"{project.name}/web")


def time_rollback(laptop: Laptop, project: Project) -> float:
    return project.time_rollback()


def time_library(laptop: Laptop, project: Project) -> float:
    _, output = project.time_command(laptop.python, "-c", _LIBRARY_CALL, project.name)
    elapsed_s, count = output.split()
    require(int(count) == len(project.services), "the library omitted a service", output)
    return float(elapsed_s)


def time_console(laptop: Laptop, project: Project) -> float:
    """Return the time from `cloudless console` until a running browser with an empty cache shows the project."""
    elapsed_s: float = laptop.engines.net.call_at(LAPTOP, partial(_load_console, laptop, project))
    return elapsed_s


def _load_console(laptop: Laptop, project: Project) -> float:
    command = [*laptop.cloudless.words, "console", "--no-browser"]
    with chromium() as browser:
        page = browser.new_page()
        started_s = time.perf_counter()
        with subprocess.Popen(
            command, env=laptop.cloudless.environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
        ) as console:
            try:
                assert console.stdout
                page.goto(console.stdout.readline().removeprefix("console: ").strip(), wait_until="commit")
                page.wait_for_function(f"() => document.querySelector('[data-project={project.name}]')")
                return time.perf_counter() - started_s
            finally:
                console.terminate()


def _time_output(laptop: Laptop, project: Project, arguments: tuple[str, ...], expected: str) -> float:
    elapsed_s, output = project.time_command(laptop.cloudless, *arguments)
    require(expected in output, f"`{' '.join(arguments)}` did not print {expected!r}", output)
    return elapsed_s
