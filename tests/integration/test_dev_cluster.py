"""The cluster of `cloudless dev up` starts, recovers from failures, and leaves nothing behind."""

from __future__ import annotations

import copy
import json
import os
import signal
import stat
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from cloudless.cli.dev.cluster_layout import build_layout
from cloudless.cli.dev.processes import ProcessTable
from cloudless.cli.dev.tls_identities import load_credentials
from tests.architecture.tree import ROOT
from tests.integration.dev_cluster_fixtures import free_offset, leftovers, ports_in_use
from tests.integration.reusable import Reusable
from tests.preloaded import run
from tests.waiting import DEADLINE_S

HELLO = ROOT / "examples" / "hello.yaml"
ROOT_TASK = """
apiVersion: cloudless/v1
kind: Workload
metadata: {name: root, namespace: team-a}
spec: {command: [sleep, "600"], replicas: 0, securityContext: {runAsUser: 0}}
"""

pytestmark = pytest.mark.integration


class Cli:
    """The program, run as a process of its own against one dev cluster."""

    def __init__(self, state_dir: Path) -> None:
        self.state_dir = state_dir
        self.offset = free_offset()
        self.layout = build_layout(state_dir, self.offset)
        self._environment = {**os.environ, "CLOUDLESS_CONFIG": str(state_dir.with_suffix(".config"))}

    def as_another(self, config: Path) -> Cli:
        """Return the same for somebody who has no context yet."""
        other = copy.copy(self)
        other._environment = {**self._environment, "CLOUDLESS_CONFIG": str(config)}
        return other

    def run(self, *words: str, timeout_s: float = DEADLINE_S) -> subprocess.CompletedProcess[str]:
        return run(*self.words(*words), environment=self._environment, timeout_s=timeout_s)

    def popen(self, *words: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, "-m", "cloudless.cli.main", *self.words(*words)],
            cwd=ROOT,
            env=self._environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def words(self, *words: str) -> list[str]:
        where = ["--state-dir", str(self.state_dir)] if words[0] == "dev" else []
        return [*words, *where]

    def json(self, *words: str) -> Any:
        done = self.run(*words, "-o", "json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)


def eventually(look: Callable[[], Any]) -> Any:
    deadline_s = time.monotonic() + DEADLINE_S
    while not (seen := look()):
        assert time.monotonic() < deadline_s, "did not come true in time"
        time.sleep(0.2)
    return seen


def keep_lines(lines: Iterable[str], kept: list[str]) -> Iterator[str]:
    """Yield lines and append them to `kept`, for use in a failure message."""
    for line in lines:
        kept.append(line)
        yield line


@contextmanager
def run_dev_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cli]:
    """Run a cluster with the hello workload."""
    cli = Cli(tmp_path_factory.mktemp("cluster") / "dev")
    done = cli.run("dev", "up", "--detach", "--port-offset", str(cli.offset), "--apply", str(HELLO), timeout_s=200)
    try:
        assert done.returncode == 0, done.stderr
        yield cli
    finally:
        cli.run("dev", "down", timeout_s=120)


@pytest.fixture(scope="module")
def reusable(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reusable[Cli]]:
    with closing(Reusable(lambda: run_dev_cluster(tmp_path_factory))) as clusters:
        yield clusters


@pytest.fixture
def cluster(reusable: Reusable[Cli]) -> Cli:
    return reusable.acquire()


@pytest.fixture
def disposable(reusable: Reusable[Cli]) -> Iterator[Cli]:
    """The cluster for a test that deletes it."""
    with reusable.consume() as cluster:
        yield cluster


def test_up_gives_one_cluster_of_three_voters_and_three_nodes(cluster: Cli) -> None:
    members = cluster.json("cluster", "members")
    assert [(m["name"], m["learner"], m["started"]) for m in members] == [
        (f"coordinator-{n}", False, True) for n in (1, 2, 3)
    ]
    assert {n["id"]: n["phase"] for n in cluster.json("node", "list")} == {f"agent-{n}": "READY" for n in (1, 2, 3)}
    assert cluster.run("cluster", "digest").returncode == 0
    tasks = cluster.json("task", "list", "--workload", "hello")
    assert len(tasks) == 3
    for task in tasks:
        observed = task["observed"]
        with urllib.request.urlopen(f"http://{observed['host']}:{observed['ports']['http']}/", timeout=5) as answer:
            assert json.load(answer)["task"] == task["desired"]["id"]


def test_a_second_up_says_that_one_runs(cluster: Cli) -> None:
    again = cluster.run("dev", "up", "--port-offset", str(cluster.offset))
    assert again.returncode == 8
    assert "already running" in again.stderr
    assert cluster.run("dev", "status").returncode == 0


@pytest.mark.root
def test_tasks_have_users_of_their_own_to_whom_all_files_of_the_cluster_are_closed(cluster: Cli) -> None:
    pids = [task["observed"]["pid"] for task in cluster.json("task", "list", "--workload", "hello")]
    users = {os.stat(f"/proc/{pid}").st_uid for pid in pids}
    assert len(users) == len(pids)
    assert 0 not in users

    def open_files(place: Path) -> Iterator[str]:
        for path in place.iterdir():
            mode = path.lstat().st_mode
            if stat.S_ISDIR(mode) and mode & stat.S_IXOTH:
                yield from open_files(path)
            elif stat.S_ISREG(mode) and mode & (stat.S_IROTH | stat.S_IWOTH):
                yield path.name

    assert cluster.state_dir.stat().st_mode & 0o777 == 0o711, "the way to their own directories"
    assert set(open_files(cluster.state_dir)) <= {"state.lock", "port-offset"}


def test_a_user_bound_to_a_namespace_runs_root_tasks_only_if_an_admin_allows_it(cluster: Cli, tmp_path: Path) -> None:
    made = cluster.json("token", "create", "--role", "operator", "--name", "bob", "--bind", "team-a")
    bob = cluster.as_another(tmp_path / "bob")
    where = ["--coordinator", cluster.layout.api_addresses[0], "--join-address", cluster.layout.enrol_addresses[0]]
    signed_in = bob.run("login", "--name", "bob", "--token", made["token"], *where)
    assert signed_in.returncode == 0, signed_in.stderr
    manifest = tmp_path / "root.yaml"
    manifest.write_text(ROOT_TASK, encoding="utf-8")
    for words in (["apply", "-f"], ["plan", "-f"]):
        refused = bob.run("workload", *words, str(manifest))
        assert refused.returncode == 6, refused
        assert "spec.securityContext.runAsUser: 0" in refused.stderr
        assert "cloudless namespace set team-a --privileged" in refused.stderr
    assert bob.run("namespace", "set", "team-a", "--privileged").returncode == 6
    assert cluster.run("namespace", "set", "team-a", "--privileged").returncode == 0
    assert [each["settings"]["privileged"] for each in bob.json("namespace", "list", "-n", "team-a")] == [True]
    assert bob.run("workload", "apply", "-f", str(manifest), "--no-wait").returncode == 0
    described = bob.json("node", "describe", "agent-1")
    assert (described["node"]["id"], described["events"]) == ("agent-1", [])
    assert {task["desired"]["namespace"] for task in described["tasks"]} <= {"team-a"}
    assert bob.run("workload", "delete", "root", "-n", "team-a").returncode == 0


def test_applying_to_another_namespace_leaves_the_original_workload_unchanged(cluster: Cli, tmp_path: Path) -> None:
    manifest = tmp_path / "staged.yaml"
    text = "apiVersion: cloudless/v1\nkind: Workload\nmetadata:\n  name: staged\nspec: {command: [%s], replicas: 0}\n"
    for command, option in (("production", []), ("staging", ["-n", "staging"])):
        manifest.write_text(text % command, encoding="utf-8")
        assert cluster.json("workload", "apply", "-f", str(manifest), *option)[0]["action"] == "created"
    for name, command in (("default/staged", "production"), ("staging/staged", "staging")):
        assert cluster.json("workload", "get", name)["record"]["spec"]["command"] == [command]
        assert cluster.run("workload", "delete", name, "--wait").returncode == 0


def test_a_user_without_an_identity_is_rejected(cluster: Cli, tmp_path: Path) -> None:
    asked = ("-c", cluster.layout.api_addresses[0], "--timeout", "2", "workload", "list")
    done = cluster.as_another(tmp_path / "config").run(*asked)
    assert done.returncode != 0
    assert "not signed in" in done.stderr
    assert cluster.run(*asked).returncode == 0, "whoever is signed in there stays so"
    assert load_credentials(ProcessTable.open(cluster.state_dir).layout) is not None
    assert cluster.json("whoami")["role"].lower().endswith("admin")


def test_killing_the_leader_and_its_etcd_gives_a_new_one_and_leaves_tasks_alone(cluster: Cli) -> None:
    before = {t["desired"]["id"]: t["observed"]["pid"] for t in cluster.json("task", "list", "-w", "hello")}
    old = cluster.json("cluster", "leader")
    assert cluster.run("dev", "kill", old["leaderId"], "--etcd").returncode == 0

    def new_leader() -> Any:
        done = cluster.run("cluster", "leader", "-o", "json")
        seen = json.loads(done.stdout) if done.returncode == 0 else {}
        return seen if seen.get("term", 0) > old["term"] else None

    assert eventually(new_leader)["leaderId"] != old["leaderId"]
    assert cluster.run("dev", "start", old["leaderId"]).returncode == 0
    eventually(lambda: cluster.run("cluster", "digest").returncode == 0)
    assert {t["desired"]["id"]: t["observed"]["pid"] for t in cluster.json("task", "list", "-w", "hello")} == before


def test_down_and_up_again_keeps_what_was_asked_for(cluster: Cli) -> None:
    assert cluster.run("workload", "scale", "hello", "2", "--wait").returncode == 0
    assert cluster.run("dev", "down", timeout_s=120).returncode == 0
    again = cluster.run("dev", "up", "--detach", "--port-offset", str(cluster.offset), timeout_s=200)
    assert again.returncode == 0, again.stderr
    eventually(lambda: cluster.json("workload", "list")[0]["summary"]["running"] == 2)
    assert cluster.run("workload", "scale", "hello", "3", "--wait").returncode == 0


def test_a_drill_of_every_kind_finds_nothing(cluster: Cli, tmp_path: Path) -> None:
    patient = tmp_path / "hello.yaml"  # not replaced however long a killed agent takes to start
    patient.write_text(HELLO.read_text(encoding="utf-8") + "  lostAfter: 1m\n", encoding="utf-8")
    assert cluster.run("workload", "apply", "-f", str(patient), "--wait").returncode == 0
    figures = tmp_path / "drill.json"
    done = cluster.run("dev", "drill", "--rounds", "5", "--json", str(figures), timeout_s=350)
    document = json.loads(figures.read_text(encoding="utf-8"))
    assert [finding for finding in document["findings"] if "release-old" not in finding.values()] == []
    assert done.returncode == 0, done.stdout + done.stderr
    kinds = ["kill-leader", "kill-raft-leader", "kill-agent", "kill-etcd", "transfer"]
    assert [r["kind"] for r in document["rounds"]] == kinds


def test_down_leaves_nothing(disposable: Cli) -> None:
    down = disposable.run("dev", "down", "--purge", timeout_s=120)
    assert down.returncode == 0, down.stderr
    assert leftovers(disposable.state_dir) == []
    assert ports_in_use(disposable.offset) == []
    assert not disposable.state_dir.exists()


@pytest.mark.parametrize("number", [signal.SIGINT, pytest.param(signal.SIGTERM, marks=pytest.mark.slow)])
def test_a_signal_ends_a_foreground_cluster_without_a_trace(tmp_path: Path, number: signal.Signals) -> None:
    cli = Cli(tmp_path / "dev")
    up = cli.popen("dev", "up", "--port-offset", str(cli.offset))
    try:
        assert up.stdout is not None
        said: list[str] = []
        assert any("Press Ctrl-C to stop the cluster" in line for line in keep_lines(up.stdout, said)), "".join(said)
        up.send_signal(number)
        up.communicate(timeout=120)
        assert up.returncode == 0
    finally:
        up.kill()
        up.wait()
        cli.run("dev", "down", timeout_s=120)
    assert leftovers(cli.state_dir) == []
    assert ports_in_use(cli.offset) == []
