"""Measure `compose up -d --build` after a one-line change, with cloudless and with Docker Compose.

A host named "laptop" has its own Docker engine, builds all images and runs both commands. Docker Compose starts its
containers there. cloudless deploys to three coordinators and three nodes, which have their own hosts and engines.

Each base image has one project per tool. After the first deployments, every round changes all projects, and the order
is reversed in every other round. Every deployment counts. Further rounds measure the downtime of a single service,
and a change to a service with a route.

`--only` takes a base image (`small`, `medium`, `large`), a tool (`cloudless`, `compose`), or both: `--only "cloudless
small"`. `--quick` runs two rounds, by default only with the medium base image. `--verbose` prints the commands' output.
"""

from __future__ import annotations

import os
import shutil
import statistics
import tempfile
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

from tests.bench.bench import Bench, Lacking
from tests.bench.deploy.base_images import MB, load_base_image
from tests.bench.deploy.laptop import LAPTOP, describe_tools, prepare_tools, require_buildkit
from tests.bench.deploy.peak_memory import PROGRAMS, track_peak_memory
from tests.bench.deploy.project import SERVICES, Deployment, Project
from tests.bench.figures import Figure, at_most, ratio
from tests.bench.peers.engines import NODES, Engines, wait_until_idle
from tests.bench.peers.isolation import require_engines, run_with_engines
from tests.bench.peers.ours import Ours
from tests.bench.peers.rounds import Command
from tests.integration.cluster import LocalCluster
from tests.integration.cluster_spec import enable_proxy

BASES_MB = {"small": 50, "medium": 450, "large": 2000}
TOOLS = {"cloudless": "cloudless", "compose": "Docker Compose"}
CHANGE_GOAL = at_most(1.25)
SIZE_GOAL = at_most(1.3, stretch=1.1)
DOWNTIME_GOAL = at_most(1.5, stretch=1.0)
MEASUREMENTS = {
    "change": "time until all services serve a change",
    "route": "time until the visitors of a service with a route see a change",
    "first_change": "time until all services serve the first change",
    "command": "time until the command returns after a change",
    "downtime": "downtime when one service is deployed",
    "downtime_all": "mean downtime when all services are deployed",
    "initial": "time until all services serve the first deployment",
}
ROUTE_STEP = ("cloudless", "medium")
_COPIES_ON_DISK = 12
"""An upper estimate of how often the engines, the cluster and temporary files store each base image."""
_DOWNTIME_ROUNDS_FACTOR = 3
"""The downtime varies more than the other measurements, so a stable median needs more rounds."""
_FIRST_PORT = 18000
_CALM_S = 2.0

Step = tuple[str, str]
"""A tool and a base image."""
Times = dict[tuple[str, Step], list[float]]
"""The seconds of each round, by measurement (see `MEASUREMENTS`) and step."""


async def measure(bench: Bench) -> list[Figure]:
    require_engines()
    steps = choose_steps(bench)
    needed = _COPIES_ON_DISK * MB * sum(BASES_MB[base] for base in {base for _, base in steps})
    if shutil.disk_usage(tempfile.gettempdir()).free < needed:
        raise Lacking(f"this section needs {needed / 1e9:.0f} GB of free space in {tempfile.gettempdir()}")
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:
        tools = prepare_tools(Path(directory))
        bench.tool_versions.update(describe_tools(tools))
        return await run_with_engines((*NODES, LAPTOP), partial(_measure_inside, bench, steps, tools))


def choose_steps(bench: Bench) -> list[Step]:
    steps = [(tool, base) for base in BASES_MB for tool in TOOLS if bench.wants(f"{tool} {base}")]
    if not steps:
        raise Lacking(f"no step matches {', '.join(bench.only)}; choose from {', '.join((*BASES_MB, *TOOLS))}")
    names_base = any(base in word for word in bench.only for base in BASES_MB)
    return steps if bench.scale == 1 or names_base else [step for step in steps if step[1] == "medium"]


def _measure_inside(
    bench: Bench, steps: list[Step], tools: dict[str, str], engines: Engines, cluster: LocalCluster
) -> list[Figure]:
    with closing(cluster):
        ours = Ours(engines, cluster, _CALM_S)
        enable_proxy(cluster.processes[NODES[0]])
        ours.start()
        projects = _create_projects(bench, steps, tools, engines, ours)
        times: Times = {}
        memory: list[Figure] = []
        for step, project in projects.items():
            with track_peak_memory(cluster) as peaks:
                deployment = _deploy(bench, step, project, "first deployment")
            memory += _build_memory_figures(step[1], peaks) if step[0] == "cloudless" else ()
            require_buildkit(TOOLS[step[0]], deployment.output)
            times["initial", step] = [deployment.serving_s]
            os.sync()  # Otherwise, writing back the base image would slow down later deployments.
        for step in _alternate(steps, bench.rounds):
            deployment = _deploy(bench, step, projects[step], "change")
            times.setdefault(("first_change", step), [deployment.serving_s])
            times.setdefault(("change", step), []).append(deployment.serving_s)
            times.setdefault(("command", step), []).append(deployment.returned_s)
            times.setdefault(("downtime_all", step), []).append(_mean_downtime_s(deployment))
        downtime_steps = [step for step in steps if step[1] == "medium"] or steps
        for step in _alternate(downtime_steps, bench.size(_DOWNTIME_ROUNDS_FACTOR) * bench.rounds):
            deployment = _deploy(bench, step, projects[step], "one service", SERVICES[0])
            times.setdefault(("downtime", step), []).append(_mean_downtime_s(deployment))
        if ROUTE_STEP in steps:
            routed = _create_project(tools, engines, ours, ROUTE_STEP, "routed", 0)
            routed.use_route(cluster.processes[NODES[0]].ports["http"])
            _deploy(bench, ROUTE_STEP, routed, "first deployment with a route")
            changes = [_deploy(bench, ROUTE_STEP, routed, "change with a route") for _ in range(bench.rounds)]
            times["route", ROUTE_STEP] = [deployment.serving_s for deployment in changes]
        return [*build_figures(times), *memory]


def _build_memory_figures(base: str, peaks: dict[str, float]) -> Iterator[Figure]:
    for program, name in PROGRAMS.items():
        text = f"peak memory of {name} in the first deployment, {BASES_MB[base]:,} MB base"
        yield Figure(f"peak_{program}_{base}", text, "MB", (peaks[program],))


def _create_projects(
    bench: Bench, steps: list[Step], tools: dict[str, str], engines: Engines, ours: Ours
) -> dict[Step, Project]:
    laptop = engines.daemons[LAPTOP]
    for base in dict.fromkeys(base for _, base in steps):
        load_base_image(laptop, f"bench/{base}:1", BASES_MB[base])
        bench.say(f"generated the base image of {BASES_MB[base]:,} MB")
    os.sync()
    return {
        step: _create_project(tools, engines, ours, step, "-".join(step), _FIRST_PORT + number * len(SERVICES))
        for number, step in enumerate(steps)
    }


def _create_project(
    tools: dict[str, str], engines: Engines, ours: Ours, step: Step, name: str, first_port: int
) -> Project:
    laptop, (tool, base) = engines.daemons[LAPTOP], step
    cloudless = ours.command("compose", **tools, DOCKER_HOST=laptop.host)
    words, host = (cloudless.words, NODES[0]) if tool == "cloudless" else (("docker", "compose"), LAPTOP)
    command = Command(engines.net.command_at(LAPTOP, list(words)), cloudless.environment)
    return Project(laptop.root / name, f"bench/{base}:1", first_port, command, engines.net.host_of(host))


def _alternate(steps: list[Step], rounds: int) -> Iterator[Step]:
    for number in range(rounds):
        yield from reversed(steps) if number % 2 else steps


def _deploy(bench: Bench, step: Step, project: Project, kind: str, *services: str) -> Deployment:
    wait_until_idle()
    deployment = project.deploy(*services)
    if bench.verbose:
        bench.say(f"output of {TOOLS[step[0]]}:\n{deployment.output}")
    downtimes = [f"{seen.downtime_s:.2f}" for seen in deployment.observations if seen.last_old_s is not None]
    bench.say(
        f"{' '.join(step)}, {kind}: serving after {deployment.serving_s:.2f} s, "
        f"returned after {deployment.returned_s:.2f} s" + (f", down for {', '.join(downtimes)} s" if downtimes else "")
    )
    return deployment


def _mean_downtime_s(deployment: Deployment) -> float:
    return statistics.mean(observation.downtime_s for observation in deployment.observations)


def build_figures(times: Times) -> list[Figure]:
    """Return the figures MEASUREMENT_BASE_TOOL, the ratios MEASUREMENT_BASE_ratio, and `size_ratio`."""
    figures = []
    goals = {("change", "medium"): CHANGE_GOAL, ("downtime", "medium"): DOWNTIME_GOAL}
    for measurement, description in MEASUREMENTS.items():
        for base, size_mb in BASES_MB.items():
            name, text = f"{measurement}_{base}", f"{description}, {size_mb:,} MB base"
            found = {tool: times[key] for tool in TOOLS if (key := (measurement, (tool, base))) in times}
            figures += [Figure(f"{name}_{tool}", f"{text} ({TOOLS[tool]})", "s", tuple(found[tool])) for tool in found]
            if len(found) == len(TOOLS):
                text, goal = f"{text}, relative to Docker Compose", goals.get((measurement, base))
                figures.append(ratio(f"{name}_ratio", text, found["cloudless"], found["compose"], goal))
    small, large = (times.get(("change", ("cloudless", base))) for base in ("small", "large"))
    if small and large:
        text = f"{MEASUREMENTS['change']}, 2,000 MB base relative to 50 MB base (cloudless)"
        figures.append(ratio("size_ratio", text, large, small, SIZE_GOAL))
    return figures
