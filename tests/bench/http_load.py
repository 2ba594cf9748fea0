"""Measure request rates with wrk, inside a sandbox that has a network namespace for each host."""

from __future__ import annotations

import asyncio
import json
import pickle
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from cloudless.adapters.caddy.binary_lookup import find_caddy
from cloudless.etcd.binary_lookup import SearchOptions, find
from tests.architecture.tree import ROOT
from tests.bench.bench import Bench, Lacking
from tests.bench.figures import Figure
from tests.faults.rig import sandbox


async def measure_in_sandbox(module: str, bench: Bench) -> list[Figure]:
    """Run a module, which must call `report_from_sandbox`, in a new sandbox."""
    if lack := sandbox.lack() or ("" if shutil.which("wrk") else "wrk is not installed"):
        raise Lacking(lack)
    order = pickle.dumps((bench, Path(find(SearchOptions()).path), find_caddy()))
    command = sandbox.wrap([sys.executable, "-m", module])
    return pickle.loads(await asyncio.to_thread(subprocess.check_output, command, input=order, cwd=ROOT))


def report_from_sandbox(measure: Callable[[Path, Bench, Path, Path], list[Figure]]) -> None:
    """Call `measure` with a temporary directory, the settings and the paths of etcd and Caddy."""
    assert sandbox.is_inside()
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-", ignore_cleanup_errors=True) as folder:
        sys.stdout.buffer.write(pickle.dumps(measure(Path(folder), *pickle.load(sys.stdin.buffer))))


def build_backend_command(caddy: Path) -> list[str]:
    """Return the command of a task that responds immediately."""
    return [str(caddy), "respond", "--listen", ":$(CLOUDLESS_PORT_HTTP)", json.dumps({"workload": "fast"})]


def override_hosts(root: Path, addresses: Mapping[str, str]) -> None:
    """Replace the sandbox's /etc/hosts. `addresses` is keyed by host name."""
    lines = (f"{address} {name}\n" for name, address in {"localhost": "127.0.0.1", **addresses}.items())
    (root / "hosts").write_text("".join(lines))
    subprocess.run(["mount", "--bind", root / "hosts", "/etc/hosts"], check=True)


def measure_rate(command: Sequence[str], duration_s: int) -> float:
    """Run a wrk command with 16 connections, and return its requests per second."""
    output = subprocess.check_output([*command, "-t1", "-c16", f"-d{duration_s}s"], text=True)
    if "Non-2xx" in output or "Socket errors" in output:
        raise RuntimeError(f"requests were lost: {' '.join(output.split())}")
    return float(re.search(r"Requests/sec: +([\d.]+)", output)[1])
