"""The current code opens all data of each earlier release: etcd, backups, agent journals, volumes and contexts.

For each release, `old_data` fills a cluster with that release's own programs and kills it. All certificates are then
made to expire, and the current code starts on the same directories, and restores the release's backups. Both raise
the feature level to the oldest supported level.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

import cloudless
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL, level_of
from cloudless.etcd.binary_lookup import EtcdBinary
from tests import preloaded
from tests.architecture.tree import ROOT
from tests.integration import old_data
from tests.integration.earlier_release import (
    COMMITS,
    CommandLine,
    includes,
    to_parameters,
    unpack_shared,
)
from tests.integration.expired_certificates import expire_certificates
from tests.integration.old_cluster import AGENTS, OldCluster
from tests.integration.old_data import OldData, write_data
from tests.integration.stored_state import AUDIT_TRAIL, State, find_losses, read_state
from tests.live_files import glob_live
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.integration

RELEASES = list(reversed(COMMITS))
"""Newest first. pytest groups tests by the position of their parameter, which is then the same in `since`."""
NOT_RESTORED = ("cluster members", "cluster status")
CHANGED_BY_RESTORE = ("members", "keyHashes", "enrolledAtMs", "stale")
"""A restored coordinator has a new etcd member, new addresses and a new key, and waits for the nodes to report."""


@dataclass
class Upgrade:
    """An old release's cluster whose coordinator now runs the current code.

    `state` and `attempts` were read before any agent started again. `cli` is the current command line.
    """

    cluster: OldCluster
    old: OldData
    cli: CommandLine
    state: State
    attempts: Counter[str]

    def start_agents(self) -> None:
        """Start the agents unless they run, after `stopAfter` has passed for the tasks that have it."""
        if any(agent.lives for agent in self.cluster.processes.agents):
            return
        deadline_s = self.cluster.agents_killed_at_s + old_data.STOP_AFTER_S
        self.cluster.until(lambda: time.monotonic() > deadline_s, "stopAfter has passed")
        self.cluster.processes.start(*AGENTS)
        expected = {"agent-1": "READY", "agent-2": "READY", "agent-3": "CORDONED"}
        self.cluster.until(lambda: self.read_phases() == expected, "the agents have connected")

    def read_phases(self) -> dict[str, str]:
        """Return the phase of each node whose agent has connected since the upgrade."""
        nodes = self.cli.json("node", "list")
        incarnations = {node["id"]: node["info"]["incarnation"] for node in self.state["node list"]}
        return {node["id"]: node["phase"] for node in nodes if node["info"]["incarnation"] > incarnations[node["id"]]}

    def read_in_task(self, workload: str, script: str) -> str:
        """Return the output of a shell script in the workload's task, as soon as the script succeeds there."""

        def run_script() -> str:
            answer = self.cli("workload", "exec", workload, "--", "sh", "-c", script)
            return answer.out if answer.code == 0 else ""

        return self.cluster.until(run_script, f"`{script}` succeeds in {workload}")


@pytest.fixture(scope="module", params=to_parameters(RELEASES))
def upgrade(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, binary: EtcdBinary
) -> Iterator[Upgrade]:
    release = request.param
    tree = unpack_shared(tmp_path_factory, release)
    with closing(OldCluster(tmp_path_factory.mktemp("old"), binary.path, release, tree)) as cluster:
        old = write_data(cluster)
        assert len(expire_certificates(cluster.root, cluster.coordinator.data_dir / "identity")) >= 12
        cluster.switch_to_current_code()
        cli = cluster.start_coordinator("inspector")
        yield Upgrade(cluster, old, cli, read_state(cli, release), count_attempts(cluster))


def since(first_release: str) -> pytest.MarkDecorator:
    """Run a test only for the releases that have a feature."""
    releases = [release for release in RELEASES if includes(release, first_release)]
    return pytest.mark.parametrize("upgrade", to_parameters(releases), indirect=True)


def count_attempts(cluster: OldCluster) -> Counter[str]:
    """Return how often each task has been started, by task id."""
    directories = (path for agent in cluster.processes.agents for path in glob_live(agent.data_dir, "tasks/*/[0-9]*"))
    return Counter(path.parent.name for path in directories)


def assert_no_losses(before: State, after: State, ignored: Iterable[str] = ()) -> None:
    losses = find_losses(before, after, ignored)
    assert not losses, "\n".join(losses)


def by_name(rows: list[Any]) -> dict[str, Any]:
    records = [row.get("record", row) for row in rows]
    return {record["name"]: record for record in records}


def test_the_coordinator_has_every_record_unchanged(upgrade: Upgrade) -> None:
    assert_no_losses(upgrade.old.state, upgrade.state, ["featureLevel"])
    status = upgrade.state["cluster status"]
    assert (status["quarantined"], status["featureLevel"]) == (0, OLDEST_SUPPORTED_LEVEL)


def test_workloads_and_settings_have_the_values_that_were_set(upgrade: Upgrade) -> None:
    state, workloads = upgrade.state, by_name(upgrade.state["workload list"])
    web = workloads["web"]
    assert (web["generation"], web["rollbackOf"], web["spec"]["env"]["VERSION"]) == (3, 2, "1")
    assert web["annotations"] == {"note": old_data.NOTE}
    assert workloads["paused"]["pausedGeneration"] == 2
    assert workloads["leaving"]["deletedAtMs"] > 0
    assert workloads["nowhere"]["spec"]["limits"] == {"cpuMillicores": 1000, "memoryMb": 128, "pids": 64}
    assert (workloads["rich"]["spec"]["priority"], workloads["rich"]["spec"]["reconcile"]) == (-5, "KEEP_ORIGINAL")
    assert state["cluster autopilot get"]["settings"]["deadAfterS"] == 400
    assert state["cluster scheduler get"]["settings"]["balance"] == 40
    assert state["cluster snapshot schedule"]["settings"]["intervalS"] == 7200
    assert state["cluster snapshot schedule"]["status"]["lastName"].endswith(".backup")
    nodes = {node["id"]: node["spec"] for node in state["node list"]}
    assert nodes["agent-1"]["labels"] == {"cloudless.io/cost": "2", "tier": "gold"}
    assert [taint["key"] for taint in nodes["agent-2"]["taints"]] == ["gpu", "slow"]
    assert by_name(state["identity list"])["otto"]["namespaces"] == ["team-a", "team-b"]
    assert {token["state"] for token in state["token list --all"]} == {"good", "spent", "revoked"}
    assert [authority["purpose"] for authority in state["ca status"]].count("CLUSTER") == 2


def test_contexts_are_listed_and_renew_their_expired_certificates(upgrade: Upgrade) -> None:
    for person, role in {"root": "ADMIN", "otto": "OPERATOR", "vera": "VIEWER"}.items():
        config = upgrade.cluster.config_of(person)
        contexts = upgrade.cli.json("context", "list", CONFIG=config)
        assert [(context["name"], context["current"]) for context in contexts] == [(f"context-of-{person}", True)]
        identity = upgrade.cli.json("whoami", CONFIG=config)
        assert (identity["name"], identity["role"].removeprefix("ROLE_")) == (person, role)
    assert upgrade.cli("whoami", CONFIG=upgrade.cluster.config_of("gone")).code == 6, "a revoked person is rejected"


def run_snapshot_command(*words: str | Path, settings: dict[str, str]) -> None:
    environment = {"PATH": os.environ["PATH"]} | {f"CLOUDLESS_{name}": value for name, value in settings.items()}
    result = preloaded.run("cluster", "snapshot", *map(str, words), environment=environment, timeout_s=DEADLINE_S)
    assert result.returncode == 0, result.stderr


def test_backups_are_valid_and_restore_every_record(upgrade: Upgrade, tmp_path: Path, binary: EtcdBinary) -> None:
    release = upgrade.cluster.release
    encrypted, plain = (upgrade.cluster.root / f"{name}.backup" for name in ("encrypted", "plain"))
    with closing(OldCluster(tmp_path, binary.path, release, ROOT)) as restored, ThreadPoolExecutor() as threads:
        settings = restored.coordinator.settings
        without_key = {name: value for name, value in settings.items() if name != "BACKUP_KEY_FILE"}
        without_key["DATA_DIR"] = str(tmp_path / "from-plain")
        # These commands start an etcd and mostly wait for it. Without --quick, `restore` verifies the backup first.
        checks = [
            threads.submit(run_snapshot_command, "verify", encrypted, settings=settings),
            threads.submit(run_snapshot_command, "restore", plain, settings=without_key),
        ]
        run_snapshot_command("restore", encrypted, "--quick", settings=settings)
        state = read_state(restored.start_coordinator("inspector"), release)
        for check in checks:
            check.result()
    expected = {query: answer for query, answer in upgrade.old.state.items() if query not in NOT_RESTORED}
    if AUDIT_TRAIL in expected:  # The download of a backup is recorded after the backup has been made.
        expected[AUDIT_TRAIL] = [entry for entry in expected[AUDIT_TRAIL] if entry["kind"] != "StateDownloaded"]
    assert_no_losses(expected, state, CHANGED_BY_RESTORE)
    status = state["cluster status"]
    assert (status["quarantined"], status["featureLevel"]) == (0, OLDEST_SUPPORTED_LEVEL)
    assert (tmp_path / "from-plain/etcd/member").is_dir()


def test_agents_resume_the_tasks_in_their_journals(upgrade: Upgrade) -> None:
    """Every task starts again as after a reboot, except that a task past its `stopAfter` is replaced.

    The outdated tasks of the two unfinished rollouts may be replaced if the coordinator sees them before they restart.
    """

    def slot_of(task: Any) -> tuple[str, str, int]:
        return task["namespace"], task["workload"], task["slot"]

    def count_running_slots() -> Counter[tuple[str, str, int]] | None:
        running = [task["desired"] for task in upgrade.cli.json("task", "list") if task["state"] == "RUNNING"]
        return Counter(map(slot_of, running)) if resumed <= {task["id"] for task in running} else None

    old_tasks = [task["desired"] for task in upgrade.old.state["task list"]]
    wanted = [task for task in old_tasks if task["desired"] == "RUNNING" and task["workload"] != "rich"]
    slots = Counter([*map(slot_of, wanted), ("team-b", "rich", 0), ("team-b", "rich", 1)])
    outdated = {task["id"] for task in wanted if task["workload"] in ("paused", "canary") and not task["spec"]["env"]}
    resumed = {task["id"] for task in wanted} - outdated
    assert len(resumed) >= 5
    upgrade.start_agents()

    cluster = upgrade.cluster
    # The stored state says that the tasks run even before their agents have reported.
    cluster.until(lambda: resumed <= set(count_attempts(cluster) - upgrade.attempts), "each task has started")
    cluster.until(lambda: count_running_slots() == slots, "one task runs in each slot")
    cluster.until(lambda: "leaving" not in by_name(upgrade.cli.json("workload", "list")), "the deletion has finished")
    new_attempts = count_attempts(cluster) - upgrade.attempts
    restarts = {task_id: new_attempts[task_id] for task_id in new_attempts.keys() & upgrade.attempts.keys() - outdated}
    assert restarts == dict.fromkeys(resumed, 1), "each of these tasks started once more, and no other old task did"
    assert [*cluster.root.glob("agent-*/data/quarantine")] == [], "every journal entry was readable"


@since("0.2")
def test_a_task_gets_the_stored_secret(upgrade: Upgrade) -> None:
    upgrade.start_agents()
    values = upgrade.read_in_task("login", 'echo "$PASSWORD"; cat "$CLOUDLESS_SECRETS/password"')
    assert values.splitlines() == [old_data.PASSWORD] * 2


@since("0.2")
@pytest.mark.root
def test_a_task_continues_with_the_data_in_its_volume(upgrade: Upgrade) -> None:
    upgrade.start_agents()
    assert upgrade.read_in_task("db", "test $(wc -l < /mnt/starts) -gt 1 && cat /mnt/starts") == "started\n" * 2


@since("0.3")
def test_routes_configs_and_pushed_content_are_usable(upgrade: Upgrade) -> None:
    upgrade.start_agents()
    assert upgrade.read_in_task("site", 'cat "$CLOUDLESS_FILES/app.conf"') == old_data.CONFIG
    cli, cluster = upgrade.cli, upgrade.cluster
    cluster.until(lambda: [route["readyTasks"] for route in cli.json("ingress", "list")] == [1], "the route has a task")
    (route,) = cli.json("ingress", "list")
    assert (route["url"], route["workload"]) == ("https://shop.localhost/store", "site")
    assert (route["certificateSource"], route["certificateState"]) == ("INTERNAL", "VALID")
    assert [login["username"] for login in cli.json("registry", "list")] == ["ci"]

    for kind, name in (("image", "shop:latest"), ("folder", "site")):
        cluster.until(lambda kind=kind: cli.json(kind, "list")[0]["replicated"], f"two agents have the {kind}")
        assert [artifact["name"] for artifact in cli.json(kind, "list")] == [name]
    assert "unchanged" in cli.output("folder", "push", "site", cluster.root / "site")
    assert "unchanged" in cli.output("image", "push", "shop")


@since("0.3")
@pytest.mark.root
def test_an_imported_volume_and_a_pushed_folder_have_their_files(upgrade: Upgrade) -> None:
    upgrade.start_agents()
    assert upgrade.read_in_task("site", "cat /mnt/index.html /srv/rows.txt") == old_data.PAGE + old_data.ROWS


@since("0.7")
def test_ci_credentials_keep_their_access_and_revocation(upgrade: Upgrade) -> None:
    valid, revoked = ((upgrade.cluster.root / f"{name}.credential").read_text() for name in ("deploy", "leaked"))
    runner = upgrade.cluster.open_cli(ROOT, "runner")
    assert list(by_name(runner.json("workload", "list", CREDENTIAL=valid))) == ["blog"]
    rejected = runner("workload", "list", CREDENTIAL=revoked)
    assert rejected.code == 6
    assert "found in a log" in rejected.errors


@since("0.7")
def test_a_project_rolls_back_to_each_stored_release(upgrade: Upgrade) -> None:
    cli = upgrade.cli
    upgrade.start_agents()
    for number in ("1", "2"):  # The project ends in its original state, which other tests expect.
        cli.output("compose", "-f", upgrade.cluster.root / "blog/compose.yaml", "rollback", "--to", number, "--yes")
        assert cli.json("workload", "get", "blog/blog")["record"]["spec"]["image"] == f"blog:{number}"
        assert cli.output("config", "get", "theme", "-n", "blog").strip() == f"theme {number}"
    history = [(release["number"], release["restoredNumber"]) for release in old_data.list_releases(cli)]
    assert history == [(4, 2), (3, 1), (2, 0), (1, 0)]


@since("0.9")
def test_a_scheduled_job_continues_its_run_history(upgrade: Upgrade) -> None:
    upgrade.start_agents()
    upgrade.cli.output("workload", "run", "report", "--wait")
    assert sorted(int(run["number"]) for run in upgrade.cli.json("workload", "runs", "report")) == [1, 2]


@since("0.9")
def test_a_volume_backup_can_be_restored(upgrade: Upgrade) -> None:
    if not (upgrade.cluster.root / old_data.BACKUP_TARGET).exists():
        pytest.skip("backing up a volume needs root and restic")
    upgrade.start_agents()
    upgrade.cli.output("backup", "restore", "rows", "--as", "restored-rows", "--wait", "--yes")
    volume_id = by_name(upgrade.cli.json("volume", "list"))["restored-rows"]["id"]
    files = [
        path
        for agent in upgrade.cluster.processes.agents
        for path in agent.data_dir.glob(f"volumes/{volume_id}/data/*")
    ]
    assert {path.name: path.read_text() for path in files} == {"rows.txt": old_data.ROWS}


@since("0.13")
def test_the_audit_trail_continues(upgrade: Upgrade) -> None:
    upgrade.cli.output("token", "create", "--description", "after the upgrade")
    before, after = upgrade.old.state[AUDIT_TRAIL], upgrade.cli.json(*AUDIT_TRAIL.split())
    assert "person/root" in {entry["actor"] for entry in before}
    assert after[: len(before)] == before
    assert "person/inspector" in {entry["actor"] for entry in after[len(before) :]}


@since("0.14")
def test_a_site_stays_in_maintenance(upgrade: Upgrade) -> None:
    assert old_data.MAINTENANCE_MESSAGE in upgrade.cli.output("ingress", "list", "-o", "json")


def test_an_unused_token_and_the_manifests_survive_the_end_of_the_upgrade(upgrade: Upgrade) -> None:
    cluster, cli = upgrade.cluster, upgrade.cli
    upgrade.start_agents()
    cluster.sign_in(cli, "ada", upgrade.old.unused_token)
    assert cli.json("whoami", CONFIG=cluster.config_of("ada"))["name"] == "ada"

    cluster.until(lambda: cli("cluster", "upgrade", "--finish", "--yes").code == 0, "the upgrade is finished")
    state = read_state(cli, cluster.release)
    assert state["cluster status"]["featureLevel"] == level_of(cloudless.__version__)
    manifests = {query: answer for query, answer in upgrade.old.state.items() if query.startswith("manifest ")}
    manifests.pop("manifest team-b/leaving")
    assert_no_losses(manifests, state)
    assert cli.output("workload", "logs", "job").count("output of job") == 2
