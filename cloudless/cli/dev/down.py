"""Stop the processes of a dev cluster and free its ports.

Agents are stopped first (they stop their tasks), then coordinators, then any orphans of killed processes. The operation
is idempotent and safe to run after a crash.
"""

from __future__ import annotations

import shutil
import signal
from pathlib import Path

from cloudless.adapters.btrfs.pool_file import PoolFile
from cloudless.adapters.btrfs.subvolumes import delete_subvolume
from cloudless.adapters.caddy.process import kill_proxy
from cloudless.adapters.etcd_process.pidfile import ProcessIdentity
from cloudless.adapters.host.tmpfs_files import find_memory_dir
from cloudless.adapters.name_server.control_connection import stop_server
from cloudless.cli.dev.cluster_layout import FORMER_CONTEXT, AgentPlan
from cloudless.cli.dev.orphaned_processes import find_orphans, kill_stray_children
from cloudless.cli.dev.processes import ProcessTable, send, wait_for_exit
from cloudless.cli.output.progress import Progress
from cloudless.errors import InvariantBroken

_AGENTS_S = 20.0
_COORDINATORS_S = 12.0
_ORPHANS_S = 15.0
_KILLED_S = 5.0


def stop_cluster(table: ProcessTable, progress: Progress) -> None:
    """Stop all processes of the dev cluster. Raises InvariantBroken if a process survives SIGKILL."""
    running = table.list_running()
    agents = {n: process for n, process in running.items() if isinstance(table.layout.plan(n), AgentPlan)}
    coordinators = {n: process for n, process in running.items() if n not in agents}
    _stop_processes(table, agents, _AGENTS_S, "agents and their tasks stopped", progress)
    _stop_processes(table, coordinators, _COORDINATORS_S, "coordinators and their etcd stopped", progress)
    for agent in table.layout.agents:
        kill_proxy(table.layout.data_dir(agent.name))
        stop_server(table.layout.data_dir(agent.name))
    orphans = find_orphans(table)
    _stop_processes(table, orphans, _ORPHANS_S, "leftover processes stopped", progress)
    kill_stray_children(table)
    table.layout.record_file.unlink(missing_ok=True)


def purge(state_dir: Path) -> None:
    """Delete a dev cluster's state directory. Only the entries that `dev up` creates are removed."""
    for path in state_dir.glob("*"):
        if path.name.startswith(("coordinator-", "agent-", "admin")) and path.is_dir():
            if (secrets := find_memory_dir(path / "data")) is not None:  # left behind by a killed agent
                shutil.rmtree(secrets, ignore_errors=True)
            _release_pool(path / "data")
            shutil.rmtree(path)
        elif path.name in ("state.json", "state.lock", "port-offset", "founding", FORMER_CONTEXT):
            path.unlink()
    if state_dir.is_dir() and not any(state_dir.iterdir()):
        state_dir.rmdir()


def _release_pool(data_dir: Path) -> None:
    """Unmount an agent's pool file, or delete the read-only snapshots of a pool that has no file."""
    PoolFile(data_dir / "pool.img", data_dir / "pool").unmount()
    for snapshot in data_dir.glob("pool/snapshots/*/data"):
        delete_subvolume(snapshot)


def _stop_processes(
    table: ProcessTable, processes: dict[str, ProcessIdentity], grace_s: float, goal: str, progress: Progress
) -> None:
    if not processes:
        return
    with progress.step(goal) as detail:
        detail(", ".join(processes))
        for process in processes.values():
            send(process, signal.SIGTERM)
            # A suspended process cannot handle SIGTERM until it is resumed.
            send(process, signal.SIGCONT)
        remaining = wait_for_exit(table, processes, grace_s)
        if remaining:
            detail(f"killing processes that did not stop within {grace_s:g} s: {', '.join(remaining)}")
            for process in remaining.values():
                send(process, signal.SIGKILL)
            remaining = wait_for_exit(table, remaining, _KILLED_S)
        if remaining:
            raise InvariantBroken(
                "processes are still running after SIGKILL: "
                f"{', '.join(f'{n} pid {w.pid}' for n, w in remaining.items())}"
            )
