"""The service network with 200 services and 1,000 endpoints, beside one plain nftables rule and a plain Caddy.

Three coordinators and three agents have a network namespace each, and every endpoint is a real process. A change is
timed until the last node's kernel, or proxy, has been seen to go by it: an endpoint's end from before its `apply`, a
new one from when its process was started. Placing the task is no part of that, and is shown apart, from `apply` on.
wrk measures the rates in alternating order, against the same task on another node. The plain Caddy logs only what
release 0.13 did, so the cost of a longer log line counts against the proxy. Needs root.
"""

from __future__ import annotations

import itertools
import json
import subprocess
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import psutil

from cloudless.adapters.caddy.proxy_directory import DIRECTORY_NAME
from cloudless.core.network.proxy.caddy_config_snippets import Json, when
from cloudless.core.network.proxy.request_log import ACCESS_LOGGER, REQUEST_LOG
from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_least, at_most, ratio
from tests.bench.http_load import (
    build_backend_command,
    measure_in_sandbox,
    measure_rate,
    override_hosts,
    report_from_sandbox,
)
from tests.faults.rig.net import Net
from tests.faults.rig.tasks import wait_running
from tests.faults.site.hosting import NODES, Site, give_caddy, hosting, post_plain
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.timers import PRODUCTION
from tests.integration.trusted import Trusted

SERVICES, REPLICAS = 200, 5
PLAIN = "plain"
PLAIN_ADDRESS = "10.77.0.250"
CHANGING_PORT = 8801
LOOK_S = 0.02
_CHANGES = {
    "gone": "from apply until a removed endpoint stops receiving traffic",
    "new": "from the start of a task until the task receives traffic",
    "applied": "from apply until a new task receives traffic",
}
_REQUESTS = {
    "connections": ("new connections", "a plain nftables rule"),
    "gets": ("GET requests over HTTPS", "a plain Caddy server with a minimal log"),
    "posts": ("POST requests over HTTPS", "a plain Caddy server with a minimal log"),
}
"""The description and the baseline of each throughput measurement."""
_OMITTED_FIELDS = ("request", "bytes_read", "user_id", "duration", "size", "resp_headers")
_PLAIN_LOG = {
    "include": [ACCESS_LOGGER],
    "writer": {"output": "file", "filename": REQUEST_LOG, "roll_size_mb": 8, "roll_keep": 1, "roll_gzip": False},
    "encoder": {
        "format": "filter",
        "wrap": {"format": "json", "message_key": "", "level_key": "", "time_key": "", "name_key": ""},
        "fields": {name: {"filter": "delete"} for name in _OMITTED_FIELDS} | {"page": {"filter": "hash"}},
    },
}
_GOALS = {"gets": at_least(0.85, stretch=0.95)}
_PROCESSES = {"agent": "the agent", "proxy": "the proxy", "names": "the DNS server", "plain": "a plain Caddy server"}


async def measure(bench: Bench) -> list[Figure]:
    return await measure_in_sandbox(__name__, bench)


def _measure_inside(root: Path, bench: Bench, etcd: Path, caddy: Path) -> list[Figure]:
    net = Net()
    with closing(LocalCluster(root, etcd, net, Trusted(root), timers=PRODUCTION)) as cluster:
        cluster.add_coordinators()
        cluster.found_together()
        for number, node in enumerate(NODES):
            cluster.add_agent(node, zone=f"zone-{number}", cpu_cores=64)
            cluster.processes[node].settings |= {"MEMORY_MB": "16384", "CGROUP_PARENT": "none"}
        for process in cluster.processes.values():
            process.settings["LOG_LEVEL"] = "INFO"
        give_caddy(cluster, caddy)
        cluster.start(*cluster.processes)
        cluster.wait_ready()
        with hosting(cluster, net, caddy) as site:
            _populate(bench, cluster)
            return [*_compare(bench, site, caddy), *_time_changes(bench, site)]


def _populate(bench: Bench, cluster: LocalCluster) -> None:
    for number in range(bench.size(SERVICES)):
        name = f"service-{number}"
        routes = [{"host": f"{name}.test", "tls": "internal"}]
        cluster.apply(manifest_of(name, replicas=REPLICAS, ports=[{"name": "http", "port": 80}], ingress=routes))
        if number % 10 == 9:
            wait_running(cluster, name, REPLICAS, 120.0)
            bench.say(f"{number + 1} services are running")


def _time_changes(bench: Bench, site: Site) -> list[Figure]:
    # A held request would add the proxy's retry interval to the time of a change.
    route = {"host": "changing.test", "holdTimeout": "0s"}
    # It goes on answering after its stop signal: only the rules can keep a connection from it.
    spec = {"env": {"LINGER_S": "3"}, "readinessProbe": None, "ingress": [route]}
    scale = partial(site.run, "changing", port={"publish": CHANGING_PORT}, **spec)
    scale(1)
    site.wait_answers("changing.test", "/", "changing")
    asks = {
        "kernel": [partial(post_plain, site.net.host_of(node), CHANGING_PORT, "/") for node in NODES],
        "proxy": [partial(site.post, node, "changing.test", "/") for node in NODES],
    }
    taken: dict[tuple[str, str], list[float]] = {}
    with ThreadPoolExecutor(2 * len(NODES)) as threads:
        for replicas in (0, 1) * 2 * bench.rounds:
            began_s = time.monotonic()
            scale(replicas)
            seen = {part: [threads.submit(_look, ask, bool(replicas)) for ask in asks[part]] for part in asks}
            last_s = {part: max(look.result() for look in looks) for part, looks in seen.items()}
            wait_running(site.cluster, "changing", replicas)
            since_s = {"new": _find_start(site), "applied": began_s} if replicas else {"gone": began_s}
            for how, part in itertools.product(since_s, last_s):
                taken.setdefault((how, part), []).append(last_s[part] - since_s[how])
    bars = {"gone": at_most(1.0), "new": at_most(1.0), "applied": None}
    return [
        Figure(
            f"{how}_{part}{suffix}", f"time {_CHANGES[how]} ({part} of the slowest node){words}", "s", values, bars[how]
        )
        for (how, part), seconds in taken.items()
        for suffix, words, values in (("", "", tuple(seconds)), ("_max", ", slowest round", (max(seconds),)))
    ]


def _find_start(site: Site) -> float:
    """Return when the changing task's process was started, in monotonic seconds; all hosts have one clock."""
    (task,) = (task for task in site.cluster.tasks("changing") if task.state == "RUNNING")
    return task.observed.started_at_ms / 1000 - time.time() + time.monotonic()


def _look(ask: Callable[[], object], wanted: bool) -> float:
    """Return when the first answer came, or if none is `wanted`, when the first request began that got none."""
    deadline_s = time.monotonic() + 30.0
    while (asked_s := time.monotonic()) < deadline_s:
        try:
            ask()
        except OSError:
            if not wanted:
                return asked_s
        else:
            if wanted:
                return time.monotonic()
        time.sleep(LOOK_S)
    raise RuntimeError("an endpoint change did not take effect within 30 s")


def _compare(bench: Bench, site: Site, caddy: Path) -> list[Figure]:
    net, node = site.net, NODES[0]
    address, endpoint = _run_backend(site, caddy)
    plain = _start_plain(site, caddy, endpoint)
    script = site.cluster.root / "post.lua"
    script.write_text('wrk.method = "POST"\nwrk.body = "x"\n')
    anew, posts = ["-H", "Connection: close"], ["-s", str(script)]
    steps = {
        "connections": (
            net.command_at(node, ["wrk", *anew, f"http://{address}/"]),
            net.command_at(PLAIN, ["wrk", *anew, f"http://{PLAIN_ADDRESS}/"]),
        ),
        "gets": (["wrk", "https://fast.test/"], ["wrk", "https://plain.test/"]),
        "posts": (["wrk", *posts, "https://fast.test/"], ["wrk", *posts, "https://plain.test/"]),
    }
    figures = []
    for name, commands in steps.items():
        ours, theirs = _measure_in_turns(bench, commands)
        text, baseline = _REQUESTS[name]
        figures += [
            Figure(name, f"{text} through cloudless", "1/s", ours),
            Figure(f"{name}_plain", f"{text} through {baseline}", "1/s", theirs),
            ratio(
                f"{name}_to_plain", f"{text} through cloudless, relative to {baseline}", ours, theirs, _GOALS.get(name)
            ),
        ]
    for directory in (site.cluster.root, site.cluster.processes[node].data_dir / DIRECTORY_NAME):
        assert '"route"' in (directory / REQUEST_LOG).read_text(), f"no request was logged in {directory}"
    processes = {"agent": site.cluster.processes[node].pid, **_find_parts(site, node), "plain": plain.pid}
    figures += [
        Figure(
            f"{name}_rss", f"memory used by {_PROCESSES[name]}", "MB", (psutil.Process(pid).memory_info().rss / 2**20,)
        )
        for name, pid in processes.items()
    ]
    plain.kill()
    return figures


def _run_backend(site: Site, caddy: Path) -> tuple[str, str]:
    """Run a task that answers at once; return its service's address, and its own."""
    command = build_backend_command(caddy)
    where = {"placement": {"zones": ["zone-1"]}, "securityContext": {"runAsNonRoot": False}}
    site.run("fast", 1, command=command, readinessProbe=None, ingress=[{"host": "fast.test"}], **where)
    site.wait_answers("fast.test", "/", "fast")
    (task,) = site.cluster.tasks("fast")
    found = must(run_cli(site.cluster, "task", "exec", task.desired.id, "--", "getent", "hosts", "fast"))
    return found.split()[0], f"{task.observed.host}:{task.observed.ports['http']}"


def _start_plain(site: Site, caddy: Path, endpoint: str) -> subprocess.Popen:
    """Set up a host with one nftables rule and a plain Caddy, which both forward to `endpoint`."""
    net, root = site.net, site.cluster.root
    must(run_cli(site.cluster, "network", "set", "--trusted-ranges", f"{net.host_of(PLAIN)}/32"))
    rule = f"ip daddr {PLAIN_ADDRESS} tcp dport 80 dnat to {endpoint}"
    table = f"table ip plain {{ chain out {{ type nat hook output priority -100; {rule}; }}; }}"
    subprocess.run(net.command_at(PLAIN, ["nft", table]), check=True)
    override_hosts(root, {"fast.test": net.host_of(NODES[0]), "plain.test": net.host_of(PLAIN)})
    (root / "caddy.json").write_text(json.dumps(build_plain_config(endpoint)))
    with (root / "plain.log").open("wb") as log:
        command = net.command_at(PLAIN, ["env", "-i", f"HOME={root}", str(caddy), "run", "--config", "caddy.json"])
        process = subprocess.Popen(command, cwd=root, stdout=log, stderr=log)
    site.cluster.until(lambda: "obtained successfully" in (root / "plain.log").read_text(), "plain Caddy serves")
    site.cluster.until(lambda: net.call_at(PLAIN, partial(post_plain, PLAIN_ADDRESS, 80)), "the plain rule works")
    return process


def build_plain_config(endpoint: str) -> Json:
    log_route = {"handler": "log_append", "key": "route", "value": "0" * 16, "early": True}
    log_page = {"handler": "log_append", "key": "page", "value": "{http.request.orig_uri}", "early": True}
    route = when(
        {"host": ["plain.test"]}, log_route, log_page, {"handler": "reverse_proxy", "upstreams": [{"dial": endpoint}]}
    )
    return {
        "admin": {"disabled": True},
        "logging": {"logs": {"default": {"exclude": [ACCESS_LOGGER]}, "requests": _PLAIN_LOG}},
        "apps": {
            "http": {"servers": {"plain": {"listen": [":443"], "routes": [route], "logs": {}}}},
            "tls": {"automation": {"policies": [{"issuers": [{"module": "internal"}]}]}},
            "pki": {"certificate_authorities": {"local": {"install_trust": False}}},
        },
    }


def _measure_in_turns(bench: Bench, commands: Sequence[list[str]]) -> list[tuple[float, ...]]:
    """Return the rates of each command. Every round runs the commands forward and then backward."""
    rates: list[list[float]] = [[] for _ in commands]
    order = range(len(commands))
    for index in (*order, *reversed(order)) * bench.rounds:
        rates[index].append(measure_rate(commands[index], max(1, round(bench.slice_s))))
    return list(map(tuple, rates))


def _find_parts(site: Site, node: str) -> dict[str, int]:
    found = {}
    for pid in site.net.pids_at(node):
        with suppress(psutil.Error):
            process = psutil.Process(pid)
            if process.name() == "caddy":
                found["proxy"] = pid
            elif "cloudless-names" in process.cmdline():
                found["names"] = pid
    return found


if __name__ == "__main__":
    report_from_sandbox(_measure_inside)
