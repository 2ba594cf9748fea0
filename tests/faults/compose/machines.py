"""Three nodes with a Docker engine each, and a person who works on the first one."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests.architecture.tree import ROOT
from tests.docker_engine import DockerDaemon
from tests.faults.rig.trial import Trial
from tests.faults.site.hosting import NODES, give_caddy

COMMAND_S = 300


@dataclass
class Machines:
    trial: Trial
    engines: dict[str, DockerDaemon]

    @property
    def own(self) -> DockerDaemon:
        return self.engines[NODES[0]]

    def compose(self, folder: Path, *words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.run(folder, sys.executable, "-m", "cloudless.cli.main", "compose", *words, check=check)

    def run(self, folder: Path, *command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        cluster = self.trial.cluster
        given = {"COORDINATORS": ",".join(cluster.api_addresses()), **cluster.trust.cli_settings()}
        environment = {f"CLOUDLESS_{name}": str(value) for name, value in given.items()} | {
            # The client that came with the engine goes first: a newer one builds only with a plugin.
            "PATH": f"/usr/bin:{os.environ['PATH']}",
            "HOME": str(folder.parent),
            "PYTHONPATH": str(ROOT),
            "DOCKER_HOST": self.own.host,
        }
        done = subprocess.run(
            self.trial.net.command_at(NODES[0], list(command)), cwd=folder, env=environment, stdin=subprocess.DEVNULL,
            capture_output=True, text=True, timeout=COMMAND_S,
        )  # fmt: skip
        assert not check or done.returncode == 0, f"{' '.join(command)}: {done.stdout}{done.stderr}"
        return done


def start_machines(trial: Trial, caddy: Path) -> Machines:
    engines = {}

    def prepare(cluster):
        give_caddy(cluster, caddy)
        for node in NODES:
            engine = engines[node] = DockerDaemon(Path(tempfile.mkdtemp(prefix="cldocker-")))
            engine.network_flags = ()
            trial.close_last(partial(shutil.rmtree, engine.root, ignore_errors=True))
            trial.closing(partial(trial.net.call_at, node, engine.discard))
            trial.net.call_at(node, engine.start)
            cluster.processes[node].settings |= {"DOCKER_HOST": engine.host, "DOCKER_ENABLED": "true"}

    trial.start(agents=len(NODES), tasks=0, loaded=False, prepare=prepare)
    return Machines(trial, engines)
