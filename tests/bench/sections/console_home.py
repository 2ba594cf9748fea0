"""How soon the console's home page is usable in a cluster with 1,000 running workloads.

The coordinators are real, and the agents are simulated. Each round uses an empty browser cache, and connects to the
next coordinator, so the first three rounds also include a coordinator's first request for the page.
"""

from __future__ import annotations

import json
from itertools import cycle, islice
from typing import Any

from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_most
from tests.bench.fleet import await_agents, fleet_of, trusted_cluster
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.console_page import chromium, console

PROJECTS, SERVICES, NODES = 200, 5, 20
_START_TIMEOUT_S = 180.0
# As soon as the page lists all services, this script filters for a project, and records when the result was painted.
_RECORD_USABLE_TIME = """(services, project) => {
  const painted = () => new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
  window.usableMs = (async () => {
    while (!document.querySelector('#headline')?.textContent.includes(` ${services} services`)) await painted();
    await painted();
    const filter = document.querySelector('.filter');
    filter.value = project;
    filter.dispatchEvent(new Event('input'));
    do await painted(); while (document.querySelector('[data-project]')?.dataset.project !== project);
    window.isUsable = true;
    return performance.now();
  })();
}"""


def measure_home_page(bench: Bench) -> Figure:
    projects = [f"project-{number:03}" for number in range(bench.size(PROJECTS))]
    workloads, times_s = len(projects) * SERVICES, []
    with trusted_cluster() as cluster, fleet_of(cluster, NODES) as fleet:
        await_agents(bench, cluster, fleet, NODES)
        for project in projects:
            _deploy(cluster, project)
        cluster.until(lambda: cluster.status().tasks_running == workloads, "all tasks run", _START_TIMEOUT_S)
        with chromium() as browser:
            for coordinator in islice(cycle(cluster.coordinators), bench.rounds):
                with console(cluster, coordinator.name) as address:
                    times_s.append(_load_page(browser, address, workloads, projects[-1]))
                bench.say(f"the home page was usable after {times_s[-1]:.2f} s")
    text = f"time until the console's home page is usable with {workloads:,} workloads"
    return Figure("home", text, "s", tuple(times_s), at_most(1.0))


def _deploy(cluster: LocalCluster, namespace: str) -> None:
    resources = {"requests": {"cpu": "10m", "memory": "16Mi"}}
    documents = [json.loads(manifest_of(f"service-{number}", resources=resources)) for number in range(SERVICES)]
    documents[0]["spec"] |= {"ports": [{"name": "http"}], "ingress": [f"{namespace}.localhost"]}
    for document in documents:
        document["metadata"]["namespace"] = namespace
    cluster.apply("\n---\n".join(map(json.dumps, documents)))


def _load_page(browser: Any, address: str, workloads: int, project: str) -> float:
    with browser.new_context(viewport={"width": 1400, "height": 900}) as context:
        page = context.new_page()
        page.add_init_script(f"({_RECORD_USABLE_TIME})({workloads}, {json.dumps(project)})")
        page.goto(address)
        page.wait_for_function("() => window.isUsable")
        return page.evaluate("window.usableMs") / 1000
