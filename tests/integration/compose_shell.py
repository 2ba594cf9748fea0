"""A user's shell in a Compose project, and the cluster that the Compose tests share."""

import json
import os
import shutil
import subprocess
import sys
import textwrap
from dataclasses import dataclass
from pathlib import Path

from tests import preloaded
from tests.architecture.tree import ROOT
from tests.integration.cluster import LocalCluster
from tests.integration.cluster_spec import ClusterSpec, Isolation

COMPOSE_CLUSTER = ClusterSpec(
    coordinators=1, agents=("agent-1", "agent-2"), tls=True, docker=True, isolation=Isolation.NAMESPACE
)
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

    def volumes(self, project=None):
        listed = self.cloudless("volume", "list", "-n", project or self.folder.name, "-o", "json")
        return sorted(volume["name"] for volume in json.loads(listed.stdout))


def open_shell(cluster, docker_daemon, folder):
    """Create the project directory. Its parent becomes the user's home, with the `docker` client of the engine."""
    home = folder.parent
    folder.mkdir()
    (home / "bin").mkdir()
    (home / "bin/docker").symlink_to(shutil.which("docker", path="/usr/bin") or shutil.which("docker"))
    settings = {"COORDINATORS": ",".join(cluster.api_addresses())} | cluster.trust.cli_settings()
    environment = {key: value for key, value in os.environ.items() if key.startswith("XDG_")} | {
        "PATH": f"{home / 'bin'}:{os.environ['PATH']}",
        "HOME": str(home),
        "PYTHONPATH": str(ROOT),
        "DOCKER_HOST": docker_daemon.host,
        **{f"CLOUDLESS_{name}": str(value) for name, value in settings.items()},
    }
    return Shell(cluster, folder, environment)
