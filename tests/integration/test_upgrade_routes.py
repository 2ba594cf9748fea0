"""A running cluster that is too old is refused unharmed, and has two routes: through the latest release, or stopped."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from cloudless import __version__
from cloudless.cli.install.service_paths import Layout
from cloudless.cli.install.version_check import require_supported_cluster
from cloudless.core.model.node_condition import AGENT_TOO_OLD
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL, UPGRADE_ROUTE, level_of
from cloudless.errors import VersionRefused, outcome_of
from cloudless.settings import read_coordinator_settings
from tests.architecture.tree import ROOT
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import COORDINATORS, LocalCluster, manifest_of
from tests.integration.cluster_spec import ClusterSpec, declare_cluster
from tests.integration.earlier_release import COMMITS, LATEST_RELEASE, feature_level_of, unpack_shared
from tests.integration.upgrade_steps import start_on_release

pytestmark = pytest.mark.integration

OLD_RELEASE = list(COMMITS)[-2]
OLD_LEVEL = feature_level_of(OLD_RELEASE)
AGENT = "agent-1"
REFUSED = outcome_of(VersionRefused).exit_code


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpack_shared(tmp_path_factory, OLD_RELEASE)


@pytest.fixture
def cluster(tmp_path: Path, old: Path) -> Iterator[LocalCluster]:
    """Three coordinators and an agent of the old release, which runs one task of the workload `web`."""
    with declare_cluster(ClusterSpec(agents=(AGENT,), tls=True), tmp_path) as cluster:
        start_on_release(cluster, old)
        (tmp_path / "web.yaml").write_text(manifest_of("web"))
        must(run_cli(cluster, "workload", "apply", "-f", tmp_path / "web.yaml", "--wait", tree=old))
        yield cluster


def list_attempts(cluster: LocalCluster) -> list[tuple[str, str, int]]:
    return [(task.desired.id, task.state, task.observed.pid) for task in cluster.tasks("web")]


def restart(cluster: LocalCluster, tree: Path, *names: str) -> None:
    cluster.stop(*names)
    for name in names:
        cluster.processes[name].tree = tree
    cluster.start(*names)


def wait_for_reason(cluster: LocalCluster, name: str, reason: str) -> None:
    """Wait until both the status and the log of a waiting coordinator contain `reason`."""
    status = ("status", "--timeout", "1", "-c", cluster.processes[name].address())
    cluster.until(lambda: reason in run_cli(cluster, *status).text, f"the status of {name} says: {reason}")
    assert reason in cluster.tail(name, 200)


def roll_out(cluster: LocalCluster, tree: Path) -> None:
    """Upgrade one process at a time with the release in `tree`, and finish the upgrade."""
    cluster.until(lambda: run_cli(cluster, "cluster", "upgrade", "--check", tree=tree).code == 0, "the check passes")
    for name in COORDINATORS:
        restart(cluster, tree, name)
        cluster.wait_ready()
    cluster.stop(AGENT)
    cluster.processes[AGENT].tree = tree
    cluster.restart_agents(AGENT)
    must(run_cli(cluster, "cluster", "upgrade", "--finish", "--yes", tree=tree))


def test_a_running_cluster_is_refused_unharmed_and_arrives_through_the_latest_release(cluster, old, tmp_path_factory):
    attempts = list_attempts(cluster)
    exit_codes = {
        "upgrade --yes": REFUSED,
        "workload scale web 2": REFUSED,
        "cluster upgrade --check": 1,
        "status": 0,
    }
    for command, code in exit_codes.items():
        result = run_cli(cluster, *command.split())
        assert (result.code, UPGRADE_ROUTE in " ".join(result.text.split())) == (code, True), result.text
    assert "level-unsupported" in run_cli(cluster, "doctor", "-o", "json").text
    assert OLD_RELEASE in must(run_cli(cluster, "version", "--cluster"))
    settings = {f"CLOUDLESS_{name}": value for name, value in cluster.processes[COORDINATORS[0]].settings.items()}
    no_systemd = Layout(*(cluster.root / name for name in ("etc", "units", "bin", "booted")))
    with pytest.raises(VersionRefused, match=f"cannot install .* feature level {OLD_LEVEL}"):
        require_supported_cluster(read_coordinator_settings(settings), no_systemd)

    leader = cluster.leader()
    others = [name for name in COORDINATORS if name != leader]
    restart(cluster, ROOT, leader)
    wait_for_reason(cluster, leader, f"{others[0]} runs {OLD_RELEASE}, {others[1]} runs {OLD_RELEASE}")
    cluster.until(lambda: cluster.leader(*others) in others, "an old coordinator leads")
    must(run_cli(cluster, "node", "label", AGENT, "writable=yes", tree=old))
    restart(cluster, old, leader)
    cluster.wait_ready()
    assert (cluster.status(leader).feature_level, list_attempts(cluster)) == (OLD_LEVEL, attempts)

    roll_out(cluster, unpack_shared(tmp_path_factory, LATEST_RELEASE))
    roll_out(cluster, ROOT)
    cluster.until(lambda: cluster.status().feature_level == level_of(__version__), "the level is raised")
    assert list_attempts(cluster) == attempts


def test_stopped_coordinators_wait_for_each_other_and_keep_an_old_agent_online(cluster):
    attempts = list_attempts(cluster)
    *early, late = COORDINATORS
    cluster.stop(late)
    restart(cluster, ROOT, *early)
    wait_for_reason(cluster, early[0], f"{late} does not respond")
    cluster.processes[late].tree = ROOT
    cluster.start(late)
    cluster.wait_ready()
    assert cluster.status().feature_level == OLDEST_SUPPORTED_LEVEL

    def is_reported() -> bool:
        return any(problem.kind == AGENT_TOO_OLD for problem in cluster.status().cluster_problems)

    cluster.until(is_reported, "the status reports the old agent")
    cluster.apply(manifest_of("new"))
    cluster.until(lambda: "gets no new tasks" in run_cli(cluster, "workload", "explain", "new").text, "`new` waits")
    assert f"the agent on node {AGENT}" in run_cli(cluster, "cluster", "upgrade", "--finish", "--yes").text
    assert (cluster.phases(), list_attempts(cluster)) == ({AGENT: "READY"}, attempts)

    restart(cluster, ROOT, AGENT)
    cluster.until(lambda: [task.state for task in cluster.tasks("new")] == ["RUNNING"], "`new` runs")
    cluster.until(lambda: not is_reported(), "the problem has ended")
    assert list_attempts(cluster) == attempts
