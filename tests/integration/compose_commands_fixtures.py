"""The setup that `test_compose_commands` shares with other test modules."""

import json
import os
import shutil
import subprocess
import sys
import textwrap
from dataclasses import dataclass
from pathlib import Path

import pytest

from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from tests import preloaded
from tests.architecture.tree import ROOT
from tests.docker_engine import find_lack
from tests.integration.cluster import LocalCluster
from tests.integration.trusted import Trusted

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.skipif(bool(find_lack()), reason=find_lack() or "runs here"),
]
TIMEOUT_S = 150.0
QUICK = "stop_grace_period: 1s, init: true, x-cloudless: {rollout: {minReady: 1s}}"


@dataclass
class Shell:
    """A user's shell in a project directory."""

    cluster: LocalCluster
    folder: Path
    environment: dict

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(textwrap.dedent(text))

    def start(self, *words, **streams):
        argv = [sys.executable, "-m", "cloudless.cli.main", *words]
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | streams
        return subprocess.Popen(argv, cwd=self.folder, env=self.environment, text=True, **streams)

    def cloudless(self, *words, given=None):
        """Run a command to its end. Without input it is forked with its modules loaded, which saves the imports."""
        if given is None:
            return preloaded.run(*map(str, words), environment=self.environment, timeout_s=TIMEOUT_S, cwd=self.folder)
        with self.start(*words, stdin=subprocess.PIPE) as process:
            try:
                out, err = process.communicate(given, TIMEOUT_S)
            finally:
                process.kill()
        return subprocess.CompletedProcess(words, process.returncode, out, err)

    def compose(self, *words, code=0, given=None):
        done = self.cloudless("compose", *words, given=given)
        print(f"$ compose {' '.join(words)}\n{done.stderr}{done.stdout}")
        assert done.returncode == code, done.stderr + done.stdout
        return done

    def paste(self, command):
        """Run a command line that cloudless has printed."""
        script = f'cloudless() {{ {sys.executable} -m cloudless.cli.main "$@"; }}; {command}'
        subprocess.run(["sh", "-c", script], cwd=self.folder, env=self.environment, check=True, timeout=TIMEOUT_S)

    def docker(self, *words):
        done = subprocess.run(["docker", *words], env=self.environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def tasks(self):
        return {row["task"]: row["service"] for row in json.loads(self.compose("ps", "-o", "json").stdout)}

    def volumes(self):
        listed = self.cloudless("volume", "list", "-n", self.folder.name, "-o", "json")
        return sorted(volume["name"] for volume in json.loads(listed.stdout))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, binary, _docker_daemon):
    yield from run_cluster(tmp_path_factory.mktemp("compose"), binary, _docker_daemon, {})


def run_cluster(root, binary, docker_daemon, first_agent_settings, agents=("agent-1", "agent-2")):
    made = LocalCluster(root, binary.path, trust=Trusted(root))
    try:
        made.add_coordinators(["coordinator-1"])
        made.found_together()
        for name in agents:
            made.add_agent(name)
            made.processes[name].settings |= {"DOCKER_ENABLED": "true", "DOCKER_HOST": docker_daemon.host}
        made.processes[agents[0]].settings |= first_agent_settings
        made.start("coordinator-1")
        made.trust.begin(made.coordinators)
        made.start(*agents)
        made.wait_ready()
        made.until(
            lambda: all("docker" in one.info.executors for one in made.call(LIST_NODES, ListNodesRequest()).nodes),
            "the nodes have an engine",
        )
        yield made
    finally:
        made.close()


@pytest.fixture
def shell(cluster, docker_daemon, tmp_path, request):
    """The folder is named as the test's first word; `docker` is the client that came with the engine."""
    folder = tmp_path / request.node.name.split("_")[1]
    folder.mkdir()
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/docker").symlink_to(shutil.which("docker", path="/usr/bin") or shutil.which("docker"))
    settings = {"COORDINATORS": ",".join(cluster.api_addresses())} | cluster.trust.cli_settings()
    environment = {key: value for key, value in os.environ.items() if key.startswith("XDG_")} | {
        "PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "PYTHONPATH": str(ROOT),
        "DOCKER_HOST": docker_daemon.host,
        **{f"CLOUDLESS_{name}": str(value) for name, value in settings.items()},
    }
    made = Shell(cluster, folder, environment)
    yield made
    made.compose("-p", folder.name, "down", "-v")
