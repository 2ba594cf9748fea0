"""A cluster with one coordinator and three agents, which an earlier release creates and the current code takes over.

Only the release's own programs write to the directories, so the data is what a user of that release has on disk.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

from tests.architecture.tree import ROOT
from tests.integration.cluster import LocalCluster
from tests.integration.earlier_release import CommandLine, includes
from tests.integration.timers import GENEROUS
from tests.restic_repository import write_wrapper

COORDINATOR = "coordinator-1"
AGENTS = {
    "agent-1": {"ZONE": "zone-a", "LABELS": "disk=ssd,rack=r1"},
    "agent-2": {"ZONE": "zone-b", "REGION": "north"},
    "agent-3": {"ZONE": "zone-b"},
}
TIMERS = replace(GENEROUS, profile=None, node_timeout_s=6.0)
"""A single etcd member cannot lose an election. The old release has to store a node that is offline."""
POLL_S = 0.2


class OldCluster:
    """The processes and files below `root`. They run the code in `tree` until `switch_to_current_code` is called."""

    def __init__(self, root: Path, etcd: Path, release: str, tree: Path) -> None:
        self.root, self.release, self.tree = root, release, tree
        self.processes = LocalCluster(root, etcd, timers=TIMERS)
        self.agents_killed_at_s = 0.0
        self._cleanup = ExitStack()
        self._cleanup.callback(self.processes.close)
        self.processes.add_coordinators([COORDINATOR])
        self.coordinator = self.processes.processes[COORDINATOR]
        self.coordinator.settings |= {"TLS_ENABLED": "true", "BACKUP_KEY_FILE": str(self.write("backup.key", "x" * 32))}
        self._restic_settings = {"RESTIC_BIN": write_wrapper(root)} if includes(release, "0.9") else {}
        self.coordinator.settings |= self._restic_settings
        self.coordinator.tree = tree

    def close(self) -> None:
        self._cleanup.close()

    def write(self, name: str, text: str) -> Path:
        """Write a file that only its owner can read, and return its path."""
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
        path.chmod(0o600)
        return path

    def config_of(self, person: str) -> str:
        """Return the directory with a person's contexts."""
        return str(self.root / "people" / person)

    def open_cli(self, tree: Path, person: str) -> CommandLine:
        """Return the command line in `tree` with the contexts of `person`. Programs in `root`/bin come first."""
        search_path = f"{self.root / 'bin'}:{os.environ['PATH']}"
        cli = CommandLine(tree, {"CONFIG": self.config_of(person)}, search_path)
        self._cleanup.callback(cli.close)
        return cli

    def until(self, condition: Callable[[], Any], what: str) -> Any:
        return self.processes.until(condition, what, poll_s=POLL_S)

    def start_coordinator(self, person: str) -> CommandLine:
        """Start the coordinator, and return the command line of the same release, signed in as a new admin."""
        self.processes.start(COORDINATOR)
        cli = self.open_cli(self.coordinator.tree, person)
        login = [*self._login_words(person), "--coordinator-identity", self.coordinator.data_dir / "identity"]
        self.until(lambda: cli(*login).code == 0, f"{person} signs in")
        return cli

    def sign_in(self, cli: CommandLine, person: str, token: str) -> None:
        cli.output(*self._login_words(person), "--token", token, CONFIG=self.config_of(person))

    def _login_words(self, person: str) -> list[str]:
        addresses = ["-c", self.coordinator.address(), "--join-address", self.coordinator.address("enrol")]
        return ["login", "--as", f"context-of-{person}", "--name", person, *addresses]

    def add_agents(self, token: str) -> None:
        """Start the agents for the first time."""
        joining = {"JOIN_TOKEN_FILE": str(self.write("agents.token", token)), "TLS_ENABLED": "true"}
        joining |= self._restic_settings
        for name, settings in AGENTS.items():
            self.processes.add_agent(name, cpu_cores=8)
            agent = self.processes.processes[name]
            agent.settings |= settings | joining | {"ENROL_AT": self.coordinator.address("enrol")}
            agent.tree = self.tree
        self.processes.start(*AGENTS)

    def kill_agents(self, *names: str) -> None:
        """Kill agents with their tasks and clear their memory file systems, as a power failure does."""
        self.processes.kill(*names)
        for name in names:
            self.processes.kill_tasks(name)
            self.processes.clear_memory(name)
        self.agents_killed_at_s = time.monotonic()

    def switch_to_current_code(self) -> None:
        """Run the current code from the next start on, without the settings that only a first start needs."""
        self.coordinator.settings["NODE_TIMEOUT"] = str(GENEROUS.node_timeout_s)
        for process in self.processes.processes.values():
            process.tree = ROOT
            for name in ("BOOTSTRAP", "JOIN_TOKEN_FILE"):
                process.settings.pop(name, None)
