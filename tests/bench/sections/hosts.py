"""The time for a first `protect`, the cost of an idle cluster, and the speed of a host that lacks CPU time.

The hosts of `scripts/faults` need their sandbox, so `tests.bench.host_cluster` takes the measurements in a subprocess.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import tempfile

from tests.bench.bench import Bench, Lacking
from tests.bench.figures import Figure, at_least, at_most, ratio
from tests.bench.first_protection import build_base_image
from tests.faults.apps import image_cache
from tests.faults.hosts import root_image
from tests.faults.rig import sandbox

_STATES = {
    "empty": "an empty cluster",
    "empty_baseline": "an empty cluster of release 0.13",
    "volumes": "a cluster with twenty unchanged volumes",
    "volumes_baseline": "a cluster of release 0.13 with twenty unchanged volumes",
    "projects": "a cluster with ten idle PostgreSQL projects",
}
_MEASUREMENTS = {
    **{f"{name}_cpu": (f"CPU use of {text}", "% of a processor") for name, text in _STATES.items()},
    **{f"{name}_writes": (f"daily disk writes of {text}", "GB") for name, text in _STATES.items()},
    **{f"{name}_skipped": (f"skipped cycles of {text}", "ratio") for name, text in _STATES.items()},
    "protect": ("time for the first `protect`", "s"),
    "protect_baseline": ("time for the first `protect` with release 0.13", "s"),
    "protect_lines": ("lines of output of the first `protect`, without the progress", ""),
    "protect_lines_baseline": ("lines of output of the first `protect` with release 0.13, without the progress", ""),
    "recovery": ("time until ten PostgreSQL projects work after a power cut", "s"),
    "restart": ("time to restart PostgreSQL on a quarter of a core", "s"),
    "restart_baseline": ("time to restart PostgreSQL on a quarter of a core with Docker Compose", "s"),
    "restart_command": ("time until `compose restart` returns on a quarter of a core", "s"),
    "streaming": ("pgbench transactions on a protected volume whose log is streamed", "1/s"),
    "streaming_baseline": ("pgbench transactions on a protected volume without streaming", "1/s"),
}
_GOALS = {"protect_lines": at_most(40)}
_RATIOS = {
    "streaming": ("streaming_baseline", "pgbench with a streamed log relative to a standby alone", at_least(0.85)),
    "restart": ("restart_baseline", "restart on a quarter of a core relative to Docker Compose", at_most(3)),
    "protect": ("protect_baseline", "time for the first `protect` relative to release 0.13", at_most(0.5)),
    "empty_cpu": ("empty_baseline_cpu", "CPU use of an empty cluster relative to release 0.13", at_most(0.8)),
    "volumes_writes": (
        "volumes_baseline_writes",
        "disk writes with twenty unchanged volumes relative to release 0.13",
        at_most(0.333),
    ),
}


async def measure(bench: Bench) -> list[Figure]:
    if lack := root_image.find_lack() or sandbox.lack():
        raise Lacking(lack)
    root_image.build()
    steps = filter(bench.wants, ("protect", "volumes", "projects", "restart", "streaming"))
    if bench.wants("protect"):
        build_base_image()
    if bench.wants("streaming"):
        image_cache.build()
    with tempfile.NamedTemporaryFile() as output:
        command = [sys.executable, "-m", "tests.bench.host_cluster", output.name, str(bench.scale), *steps]
        await asyncio.to_thread(subprocess.run, sandbox.wrap(command), check=True)
        values = json.load(output)
    measured = {name: labels for name, labels in _MEASUREMENTS.items() if name in values}
    figures = [Figure(name, *labels, tuple(values[name]), _GOALS.get(name)) for name, labels in measured.items()]
    for name, (baseline, text, goal) in _RATIOS.items():
        if name in values:
            figures.append(ratio(f"{name}_ratio", text, values[name], values[baseline], goal))
    return figures
