"""What each process of a cluster takes: idle, and after a minute of writes as fast as they go.

The largest of each kind counts. Resident memory is private, or pages of programs and libraries, which processes share
and the kernel takes back when it needs them. Helpers are what a coordinator or an agent starts for itself.

`--only` takes `budget` (see `tests.bench.memory_budget`) and `usage`.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from itertools import count

from cloudless.cli.dev.processes import ProcessTable
from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD
from cloudless.coordinator.workers.manifest_cache import INLINE_LENGTH_MAX
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest
from tests.architecture.tree import ROOT
from tests.bench.bench import Bench
from tests.bench.figures import Bar, Figure, at_most
from tests.bench.footprint import Footprint, find_helpers, footprint_after, footprint_of
from tests.bench.load import Step, run_load
from tests.bench.memory_budget import measure_budget
from tests.bench.objects import create_workloads, manifest
from tests.bench.stage import dev_cluster

IN_FLIGHT = 256
WRITING_S = 60.0
_SETTLE_S = 5.0
_KINDS = ("coordinator", "agent", "etcd")
_BUSY_GOALS_MB = {"coordinator": 100.0, "etcd": 200.0}
"""Agents have no goal, because the workloads have no tasks and no write reaches an agent."""
_PHASES = {"idle": "when idle", "busy": "after writes at the maximum rate"}
_HELPERS = {"supervisor": "the shim of a process task", "reader": "the running manifest parser"}
_LIBRARIES = (
    "asyncio, click, loguru, prometheus_client, grpc.aio, google.protobuf.descriptor_pb2, cryptography.x509, "
    "cryptography.hazmat.primitives.serialization"
)
_FLOORS = {"coordinator": f"{_LIBRARIES}, uvloop, etcd3gw, yaml, aiohttp.web", "agent": _LIBRARIES}
"""What each cannot do without."""
_ON_DEMAND = {"coordinator": ("that serves DNS", "dns.message"), "agent": ("that uses Docker", "docker")}
"""Libraries that are loaded at their first use, which does not come here."""


async def measure(bench: Bench) -> list[Figure]:
    budget = await asyncio.to_thread(measure_budget, bench) if bench.wants("budget") else []
    return [*budget, *(await _measure_usage(bench) if bench.wants("usage") else [])]


async def _measure_usage(bench: Bench) -> list[Figure]:
    with dev_cluster((ROOT / "examples/hello.yaml").read_text(encoding="utf-8")) as cluster:
        async with AsyncExitStack() as stack:
            api, number = cluster.connect(stack), count(1)
            await asyncio.sleep(_SETTLE_S)
            taken = {"idle": _usage(cluster.table)}
            bench.say(_line(taken["idle"]))
            names = await create_workloads(api, "bench", IN_FLIGHT)

            def apply(caller: int) -> object:
                request = ApplyWorkloadRequest(manifest=manifest(names[caller], next(number)))
                return api.call(caller, APPLY_WORKLOAD, request)

            load = await run_load(Step(apply, IN_FLIGHT), WRITING_S * bench.scale)  # type: ignore[arg-type]
            taken["busy"] = _usage(cluster.table)
            bench.say(f"{load.rate_per_s:.0f} writes per second; memory afterwards: {_line(taken['busy'])}")
            large = manifest(names[0], next(number)) + "\n" * INLINE_LENGTH_MAX
            await api.call(0, APPLY_WORKLOAD, ApplyWorkloadRequest(manifest=large))
            helpers = _helper_figures(cluster.table)
    parts = [figure for kind in _FLOORS for figure in _part_figures(kind, _largest(taken["idle"][kind]))]
    parts += _etcd_figures(_largest(taken["idle"]["etcd"]))
    writes = Figure(
        "writes", f"write rate during the measurement, with {IN_FLIGHT} concurrent clients", "1/s", (load.rate_per_s,)
    )
    return [writes, *_figures(taken, full=bench.scale == 1), *helpers, *parts]


Usage = dict[str, list[Footprint]]
"""By kind of process."""


def _usage(table: ProcessTable) -> Usage:
    found: Usage = {kind: [] for kind in _KINDS}
    for name, who in table.list_running().items():
        found["agent" if name.startswith("agent") else "coordinator"].append(footprint_of(who.pid))
        etcd = table.find_etcd_process(name)
        if etcd:
            found["etcd"].append(footprint_of(etcd.pid))
    return found


def _largest(each: list[Footprint]) -> Footprint:
    return max(each, key=lambda one: one.resident_mb)


def _memory(name: str, text: str, taken: Footprint, bar: Bar | None = None) -> list[Figure]:
    return [
        Figure(f"{name}_memory", f"memory used by {text}", "MB", (taken.resident_mb,), bar),
        Figure(f"{name}_private", f"private memory used by {text}", "MB", (taken.private_mb,)),
    ]


def _figures(taken: dict[str, Usage], *, full: bool) -> list[Figure]:
    figures = []
    for phase, usage in taken.items():
        for kind, each in usage.items():
            if phase == "busy" and kind not in _BUSY_GOALS_MB:
                continue
            bar: Bar | None = at_most(_BUSY_GOALS_MB[kind]) if phase == "busy" and full else None
            name, text = f"{kind}_{phase}", f"the largest {kind} process {_PHASES[phase]}"
            figures += _memory(name, text, _largest(each), bar)
            figures.append(
                Figure(f"{name}_fds", f"file descriptors of {text}", "", (max(e.descriptors for e in each),))
            )
            figures.append(Figure(f"{name}_threads", f"threads of {text}", "", (max(e.threads for e in each),)))
    return figures


def _helper_figures(table: ProcessTable) -> list[Figure]:
    helpers = [helper for who in table.list_running().values() for helper in find_helpers(who.pid)]
    return [
        figure
        for kind, text in _HELPERS.items()
        for figure in _memory(kind, text, _largest([taken for found, taken in helpers if found == kind]))
    ]


def _part_figures(kind: str, idle: Footprint) -> list[Figure]:
    """Return the floor, what may come on demand, and the parts that the idle process's memory is the sum of."""
    when, library = _ON_DEMAND[kind]
    own = f"cloudless.cli.root_command, cloudless.{kind}.main, cloudless.{kind}.runtime"
    floor, loaded, demanded = footprint_after(_FLOORS[kind], own, library)
    parts = {
        "files": ("mapped program files", idle.resident_mb - idle.private_mb),
        "libraries": ("Python and its libraries", floor.private_mb),
        "modules": ("the cloudless modules", loaded.private_mb - floor.private_mb),
        "work": ("connections, threads, state and other data", idle.private_mb - loaded.private_mb),
    }
    return [
        *_memory(f"{kind}_floor", f"Python with only the libraries that every {kind} needs", floor),
        Figure(
            f"{kind}_on_demand",
            f"additional memory for each {kind} {when}",
            "MB",
            (demanded.resident_mb - loaded.resident_mb,),
        ),
        *(
            Figure(f"{kind}_part_{name}", f"idle {kind}: memory for {text}", "MB", (mb,))
            for name, (text, mb) in parts.items()
        ),
    ]


def _etcd_figures(idle: Footprint) -> list[Figure]:
    files_mb = idle.resident_mb - idle.private_mb
    return [
        Figure("etcd_part_files", "idle etcd: memory for mapped program and database files", "MB", (files_mb,)),
        Figure(
            "etcd_part_work", "idle etcd: memory for connections, the Raft log and other data", "MB", (idle.private_mb,)
        ),
    ]


def _line(usage: Usage) -> str:
    return ", ".join(f"{kind} {_largest(each).resident_mb:.0f} MB" for kind, each in usage.items())
