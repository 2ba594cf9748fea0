"""Everything that a program may ask of a cluster: by the command line of any release, over HTTP, and as a scrape.

`test_old_programs` asks a cluster of today; `recorded_answers` has what the earliest release that counts answered.
Both start the cluster by `start`: the coordinator and one agent from one tree, the other agents from the old release.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from cloudless.adapters.yaml_documents import load_documents
from cloudless.etcd.binary_lookup import EtcdBinary
from tests.architecture.tree import ROOT
from tests.integration.cluster import LocalCluster, Loopback, manifest_of
from tests.integration.earlier_release import Answer, CommandLine
from tests.integration.http_caller import HttpCaller
from tests.integration.trusted import Trusted

COORDINATOR = "coordinator-1"
AGENTS = {"agent-1": "zone-a", "agent-2": "zone-b", "agent-3": "zone-c"}
OF_TODAY = "agent-3"
SETTLED_S = 90.0
POLL_S = 0.3
_NEWER = "secrets config files container persistent start-order gpu network-drive names publish ingress folder".split()
LIMITS_EXAMPLE = ROOT / "examples/limits.yaml"
"""It only runs where agents can write to cgroups, so its answers depend on the host and cannot be recorded."""
EXAMPLES = sorted(
    path for path in (ROOT / "examples").glob("*.yaml") if path.stem not in _NEWER and path != LIMITS_EXAMPLE
)
"""The examples that release 0.1 supports and that behave the same on every host."""
JSON = ("-o", "json")
INSIDE = ("sh", "-c", "echo $CLOUDLESS_WORKLOAD; exit 3")
MOMENTARY = ("event", "task list --node", "node describe")
"""What is told there depends on the moment and on chance: only the fields are compared."""
OF_RELEASES = "cluster upgrade --check"
"""What is told there, and its exit code, depends on which releases run and ask: only the fields are compared."""

LOOKS = """
workload get|wl describe|workload history|workload endpoints|workload rollout status
"""
"""What is asked of every workload."""
READS = """
workload list|workloads ls|wl ls -l app=shop|task list|tasks ls --all|node list|nodes ls
task list --node agent-1|node describe agent-1|node get agent-1|node show agent-1|node top|task top|workload top
cluster status|coordinators status|cluster members|cluster leader|cluster digest|cluster hygiene status
cluster hygiene run --dry-run
cluster autopilot get|cluster autopilot status|cluster scheduler get|cluster snapshot list|cluster snapshot ls
cluster snapshot schedule|cluster upgrade --check|token list --all|tokens ls|identity list|identities ls|ca status
ca key|whoami|context list|contexts ls|version|version --cluster|events --limit 5|event --limit 5
workload get absent|task get absent|node get absent|workload logs absent|workload list --no-such-option|nothing
"""
"""What is asked once, some of it by words that are shown nowhere, some of it wrong."""
TEXTS = "completion bash|completion zsh|completion fish|workload ls|node ls -o wide|task ls -o name|node ls -o yaml"
"""What people read: only the exit code is compared."""


def lines(text: str) -> list[list[str]]:
    return [line.split() for line in text.strip().replace("\n", "|").split("|")]


Answers = dict[str, Answer]


@dataclass
class Shown:
    """What a cluster answered to one who asked everything."""

    commands: Answers = field(default_factory=dict)
    changes: Answers = field(default_factory=dict)
    http: dict[str, Any] = field(default_factory=dict)
    document: Any = None  # of the API
    metrics: dict[str, Any] = field(default_factory=dict)


@dataclass
class NamedAsBefore(Loopback):
    """Gives coordinators the file that they are founded with by the setting's old name, the only one the old know."""

    file: Path

    def command_at(self, name: str, argv: list[str]) -> list[str]:
        if name != COORDINATOR:
            return argv
        return ["env", "-u", "CLOUDLESS_BOOTSTRAP_FILE", f"CLOUDLESS_FOUNDING_FILE={self.file}", *argv]


@contextmanager
def start(root: Path, binary: EtcdBinary, old: Path, tree: Path) -> Iterator[LocalCluster]:
    """Run a cluster of the old release, except for a coordinator and one agent from `tree`."""
    trust = Trusted(root)
    cluster = LocalCluster(root, binary.path, NamedAsBefore(trust.bootstrap_file), trust)
    cluster.add_coordinators([COORDINATOR])
    cluster.found_together()
    for name, zone in AGENTS.items():
        cluster.add_agent(name, zone=zone, cpu_cores=16)
        cluster.processes[name].settings["MEMORY_MB"] = "8192"  # what does not fit would depend on chance
    for name, process in cluster.processes.items():
        process.tree = tree if name in (COORDINATOR, OF_TODAY) else old
    try:
        cluster.start(COORDINATOR)
        cluster.wait_formed()
        cluster.start(*AGENTS)
        cluster.wait_ready()
        yield cluster
    finally:
        cluster.close()


@contextmanager
def command_line(cluster: LocalCluster, tree: Path) -> Iterator[CommandLine]:
    settings = {"COORDINATORS": ",".join(cluster.api_addresses()), **cluster.trust.cli_settings()}
    cli = CommandLine(tree, settings)
    try:
        yield cli
    finally:
        cli.close()


def workloads_of(path: Path) -> list[str]:
    documents: Any = load_documents(path.read_text(encoding="utf-8"))
    found = [document["metadata"] for document in documents]
    return [f"{one.get('namespace', 'default')}/{one['name']}" for one in found]


NAMES = {path: workloads_of(path) for path in EXAMPLES}
COUNT = sum(map(len, NAMES.values()))


def apply_all(cluster: LocalCluster, cli: CommandLine, shown: Shown, *, settle: bool = True) -> None:
    for path in EXAMPLES:
        shown.changes[f"apply {path.stem}"] = cli("workload", "apply", "-f", path, *cli.no_wait, *JSON)
    if settle:
        cluster.until(lambda: is_settled(cli("workload", "list", *JSON).json), "every example runs", SETTLED_S, POLL_S)


def is_settled(told: Any) -> bool:
    """Say whether all that can run here does, and is ready; what needs an engine waits."""
    return len(told) == COUNT and all(
        one["summary"]["desired"] in (one["summary"]["ready"], one["summary"]["completed"])
        or one["record"]["spec"]["executor"] == "DOCKER"
        for one in told
    )


def look(cli: CommandLine, shown: Shown) -> None:
    for words in lines(READS):
        shown.commands[" ".join(words)] = cli(*words, *JSON)
    for words in lines(TEXTS):
        answer = cli(*words)
        shown.commands[f"{' '.join(words)} (text)"] = Answer(answer.code, str(bool(answer.out)), "")
    for name in chain.from_iterable(NAMES.values()):
        for words in lines(LOOKS):
            shown.commands[" ".join([*words, name])] = cli(*words, name, *JSON)
        shown.commands[f"exec {name}"] = cli("workload", "exec", name, "--", *INSIDE)
        shown.commands[f"logs {name}"] = Answer(cli("workload", "logs", name, "--tail", "1").code, "", "")


def change(cluster: LocalCluster, cli: CommandLine, shown: Shown) -> None:
    """Change every workload in each way there is, and delete it."""

    def do(*words: str | Path) -> None:
        question = " ".join(word.stem if isinstance(word, Path) else word for word in words)
        no_wait = () if "pause" in words else cli.no_wait
        shown.changes[question] = cli("wl", *words, *no_wait, *JSON)

    for path, names in NAMES.items():
        for name in names:
            do("scale", name, "2")
        do("create", path)
        for name in names:
            for action in ("pause", "resume", "undo") if "rollout" in path.read_text(encoding="utf-8") else ():
                do("rollout", action, name)
            do("rm", name)
    cluster.until(lambda: cli("workload", "list", *JSON).json == [], "every example is gone", SETTLED_S, POLL_S)


HTTP = """
GET /v1/whoami|GET /v1/cluster/status|GET /v1/cluster/digest|GET /v1/cluster/formation|GET /v1/cluster/autopilot
GET /v1/cluster/scheduler|GET /v1/coordinator|GET /v1/members|GET /v1/nodes|GET /v1/nodes/agent-1|GET /v1/usage/nodes
GET /v1/usage/tasks|PUT /v1/workloads|POST /v1/plan|GET /v1/workloads|GET /v1/workloads/default/web
GET /v1/workloads/default/web/explain|GET /v1/workloads/default/web/rollout|GET /v1/workloads/default/web/revisions
GET /v1/workloads/default/web/endpoints|GET /v1/tasks|GET /v1/tasks/absent|GET /v1/events?limit=1|GET /v1/tokens
GET /v1/identities|GET /v1/ca|GET /v1/ca/cluster-key|GET /v1/backups|GET /v1/backup-schedule
POST /v1/nodes/agent-1/cordon|POST /v1/nodes/agent-1/uncordon|POST /v1/WorkloadService/ListWorkloads
POST /v1/NodeService/ListNodes|DELETE /v1/workloads/default/web|GET /v1/nothing|GET /livez|GET /readyz|GET /healthz
GET /leader|GET /follower|GET /read-only
"""


def ask_http(cluster: LocalCluster, shown: Shown) -> None:
    """Ask over HTTP as a program would; and read what the processes count, and what the API says of itself."""
    caller = HttpCaller(cluster.processes[COORDINATOR].address("http"), cluster.trust.web())
    for verb, path in lines(HTTP):
        body = manifest_of("web") if path in ("/v1/workloads", "/v1/plan") and verb != "GET" else None
        told = caller.ask(verb, path, body if body or verb != "POST" else {})
        try:
            content = told.json
        except ValueError:
            content = told.body.decode()
        shown.http[f"{verb} {path}"] = {f"{told.status} {told.headers['Content-Type']}": content}
    shown.document = caller.get("/openapi.json")
    for name in (COORDINATOR, OF_TODAY):
        families = text_string_to_metric_families(cluster.metrics_text(name))
        shown.metrics |= {
            f"{name} {sample.name}": {"kind": family.type, "labels": sorted(sample.labels)}
            for family in families
            for sample in family.samples
        }
