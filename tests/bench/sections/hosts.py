"""The cost of an idle cluster, and the speed of a host that lacks CPU time.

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
from tests.faults.apps import image_cache
from tests.faults.hosts import root_image
from tests.faults.rig import sandbox

_STATES = {
    "empty": "an empty cluster",
    "empty_baseline": "an empty cluster of release 0.12",
    "volumes": "a cluster with twenty unchanged volumes",
    "volumes_baseline": "a cluster of release 0.12 with twenty unchanged volumes",
    "projects": "a cluster with ten idle PostgreSQL projects",
}
_MEASUREMENTS = {
    **{f"{name}_cpu": (f"CPU use of {text}", "% of a processor") for name, text in _STATES.items()},
    **{f"{name}_writes": (f"daily disk writes of {text}", "GB") for name, text in _STATES.items()},
    **{f"{name}_skipped": (f"skipped cycles of {text}", "ratio") for name, text in _STATES.items()},
    "recovery": ("time until ten PostgreSQL projects work after a power cut", "s"),
    "restart": ("time to restart PostgreSQL on a quarter of a core", "s"),
    "restart_baseline": ("time to restart PostgreSQL on a quarter of a core with Docker Compose", "s"),
    "restart_command": ("time until `compose restart` returns on a quarter of a core", "s"),
    "streaming": ("pgbench transactions on a protected volume whose log is streamed", "1/s"),
    "streaming_baseline": ("pgbench transactions on a protected volume without streaming", "1/s"),
}
_RATIOS = {
    "streaming": ("pgbench with a streamed log relative to a standby alone", at_least(0.85)),
    "added_writes": ("disk writes for twenty unchanged volumes relative to release 0.12", at_most(0.05)),
    "restart": ("restart on a quarter of a core relative to Docker Compose", at_most(3)),
}


async def measure(bench: Bench) -> list[Figure]:
    if lack := root_image.find_lack() or sandbox.lack():
        raise Lacking(lack)
    root_image.build()
    steps = filter(bench.wants, ("volumes", "projects", "restart", "streaming"))
    if bench.wants("streaming"):
        image_cache.build()
    with tempfile.NamedTemporaryFile() as output:
        command = [sys.executable, "-m", "tests.bench.host_cluster", output.name, str(bench.scale), *steps]
        await asyncio.to_thread(subprocess.run, sandbox.wrap(command), check=True)
        values = json.load(output)
    figures = [Figure(name, *labels, tuple(values[name])) for name, labels in _MEASUREMENTS.items() if name in values]
    for name, (text, goal) in _RATIOS.items():
        if name in values:
            figures.append(ratio(f"{name}_ratio", text, values[name], values[f"{name}_baseline"], goal))
    return figures
