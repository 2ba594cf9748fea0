"""Start a Compose cluster of an earlier release, use it with that release's client, and upgrade it."""

import subprocess
from contextlib import contextmanager
from dataclasses import replace
from unittest.mock import patch

from cloudless.client.transport.level_guard import LevelGuard
from tests.architecture.tree import ROOT
from tests.integration.cluster_spec import declare_cluster, start_cluster, wait_for_docker
from tests.integration.compose_shell import COMPOSE_CLUSTER, TIMEOUT_S

PROCESSES = ("coordinator-1", "agent-1")


@contextmanager
def start_old_cluster(tmp_path_factory, docker_daemon, old_release):
    spec = replace(COMPOSE_CLUSTER, agents=("agent-1",))
    with declare_cluster(spec, tmp_path_factory.mktemp("upgrade"), docker_daemon) as cluster:
        start_on_release(cluster, old_release)
        yield cluster


def start_on_release(cluster, tree):
    for process in cluster.processes.values():
        process.tree = tree
    with patch.object(LevelGuard, "check"):  # The harness signs in with the current client, which refuses old clusters.
        start_cluster(cluster)


def run(user, *words, stdin=""):
    """Run a command in a new process. Unlike `Shell.compose`, this uses the release on the user's PYTHONPATH."""
    with user.start(*words, stdin=subprocess.PIPE) as process:
        output, errors = process.communicate(stdin, TIMEOUT_S)
    assert process.returncode == 0, errors + output
    return output


def upgrade(cluster, user):
    """Restart one process at a time with the current code, and finish the upgrade."""
    for name in PROCESSES:
        cluster.stop(name)
        cluster.processes[name].tree = ROOT
        cluster.start(name)
    _finish_upgrade(cluster, user)


def upgrade_stopped(cluster, user):
    """Stop all processes, start them with the current code, and finish the upgrade. The containers keep running."""
    cluster.stop(*reversed(PROCESSES))
    for name in PROCESSES:
        cluster.processes[name].tree = ROOT
    cluster.start(*PROCESSES)
    _finish_upgrade(cluster, user)


def _finish_upgrade(cluster, user):
    cluster.wait_ready()
    wait_for_docker(cluster)

    def finish():
        with user.start("cluster", "upgrade", "--finish", "--yes") as process:
            print(*process.communicate(timeout=TIMEOUT_S))
        return process.returncode == 0

    cluster.until(finish, "the upgrade is finished", 60.0)
