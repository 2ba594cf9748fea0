"""Compare the idle memory of coordinators and agents with their budgets, in a development cluster that uses TLS."""

from __future__ import annotations

import asyncio
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from cloudless.cli.dev.cluster_layout import build_layout
from cloudless.cli.dev.preflight import require_ready
from cloudless.cli.dev.processes import ProcessTable, rss_mb
from cloudless.errors import PortInUse
from tests.architecture.tree import ROOT
from tests.bench.bench import Bench, Lacking
from tests.bench.figures import Figure, at_most

BUDGETS_MB = {"coordinator": 140, "agent": 100}
ROLES = {"coordinator": "a coordinator", "agent": "an agent"}
_SETTLE_S = 10.0
_PORT_TRIES = 50


async def measure(bench: Bench) -> list[Figure]:
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:
        return list(build_figures(await asyncio.to_thread(_measure_idle_mb, bench, Path(directory, "cluster"))))


def build_figures(current_mb: Mapping[str, float]) -> Iterator[Figure]:
    for role, name in ROLES.items():
        yield Figure(
            f"{role}_idle_tls", f"idle memory of {name} with TLS", "MB", (current_mb[role],), at_most(BUDGETS_MB[role])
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
    options = (f"--port-offset={_find_port_offset(state_dir.parent)}", f"--apply={ROOT}/examples/hello.yaml")
    try:
        run_python(*dev, "up", "--detach", location, *options)
        time.sleep(_SETTLE_S * bench.scale)
        running = ProcessTable.open(state_dir).list_running()
        sizes_mb = {name: rss_mb(process.pid) for name, process in running.items()}
    finally:
        run_python(*dev, "down", "--purge", location)
    bench.say(", ".join(f"{name} {size_mb:.1f} MB" for name, size_mb in sizes_mb.items()))
    return {role: max(size_mb for name, size_mb in sizes_mb.items() if name.startswith(role)) for role in ROLES}


def _find_port_offset(directory: Path) -> int:
    """Return an offset at which all ports of a development cluster are free and below the ephemeral range."""
    for offset in random.sample(range(12_000, 22_000), _PORT_TRIES):
        with suppress(PortInUse):
            require_ready(ProcessTable(build_layout(directory, offset)))
            return offset
    raise Lacking("no free block of ports was found")
