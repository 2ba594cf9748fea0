"""Compare the idle memory of coordinators and agents with their budgets, in a development cluster that uses TLS."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from cloudless.cli.dev.processes import ProcessTable
from tests.architecture.tree import ROOT
from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_most
from tests.bench.footprint import footprint_of
from tests.bench.stage import find_port_offset

BUDGETS_MB = {"coordinator": 130, "agent": 95}
ROLES = {"coordinator": "a coordinator", "agent": "an agent"}
_SETTLE_S = 10.0


def measure_budget(bench: Bench) -> list[Figure]:
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:
        return list(build_figures(_measure_idle_mb(bench, Path(directory, "cluster"))))


def build_figures(current_mb: Mapping[str, float]) -> Iterator[Figure]:
    for role, name in ROLES.items():
        budget_mb = BUDGETS_MB[role]
        yield Figure(f"{role}_budget", f"idle memory budget of {name}", "MB", (budget_mb,))
        yield Figure(
            f"{role}_idle_tls", f"idle memory of {name} with TLS", "MB", (current_mb[role],), at_most(budget_mb)
        )


def _measure_idle_mb(bench: Bench, state_dir: Path) -> dict[str, float]:
    """Return the resident memory of the largest process of each role."""
    environment = {name: value for name, value in os.environ.items() if name in ("PATH", "HOME", "XDG_CACHE_HOME")}
    environment |= {
        "PYTHONPATH": str(ROOT),
        "CLOUDLESS_CONFIG": f"{state_dir}-config/config",
        "DOCKER_HOST": f"unix://{state_dir}/missing.sock",  # The result must not depend on this machine's Docker.
    }

    def run_python(*arguments: str) -> None:
        result = subprocess.run(
            [sys.executable, "-m", *arguments], env=environment, cwd=ROOT, capture_output=True, text=True, check=False
        )
        if result.returncode:
            raise RuntimeError(f"`{' '.join(arguments)}` failed: {result.stderr}")

    run_python("compileall", "-q", "cloudless")  # A process that compiles its modules uses more memory afterwards.
    dev, location = ("cloudless.cli.main", "dev"), f"--state-dir={state_dir}"
    options = (f"--port-offset={find_port_offset()}", f"--apply={ROOT}/examples/hello.yaml")
    try:
        run_python(*dev, "up", "--detach", location, *options)
        time.sleep(_SETTLE_S * bench.scale)
        running = ProcessTable.open(state_dir).list_running()
        sizes_mb = {name: footprint_of(process.pid).resident_mb for name, process in running.items()}
    finally:
        run_python(*dev, "down", "--purge", location)
    bench.say(", ".join(f"{name} {size_mb:.1f} MB" for name, size_mb in sizes_mb.items()))
    return {role: max(size_mb for name, size_mb in sizes_mb.items() if name.startswith(role)) for role in ROLES}
