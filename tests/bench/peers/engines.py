"""Docker engines, each on a host of its own, and the observer that judges whoever runs containers on them.

The observer follows the engines' event streams and goes by the times that the engines put on the events. So it asks
nothing while containers start, and is the same for all.
"""

from __future__ import annotations

import os
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil

from tests.docker_engine import DockerDaemon
from tests.faults.rig.net import Net

NODES = ("agent-1", "agent-2", "agent-3")
LABEL = "bench.workload"
"""What the observer knows a workload's containers by."""
COMMAND = ("/bin/sleep", "100000")
EVENTS_WAIT_S = 180.0
OF_DOCKER = ("docker", "containerd", "runc", "sleep")
"""How the names of the processes of Docker, and in its containers, begin."""
_KINDS = {"coordinator run": "coordinators", "agent run": "agents", "cloudless-names": "agents", "etcd ": "etcd"}
_SHARED_DIRS = ("/run/containerd", "/run/docker", "/run/cloudless", "/dev/shm")
_IDLE_SAMPLE_S = 0.4
_IDLE_CPUS = 0.35
_IDLE_WAIT_MAX_S = 30.0


def build_daemons(root: Path, hosts: Sequence[str]) -> dict[str, DockerDaemon]:
    """Return the engines by their hosts, not started: with Docker's default settings, whatever this machine's are."""
    daemons = {host: DockerDaemon(root / f"d{number}") for number, host in enumerate(hosts)}
    for daemon in daemons.values():
        daemon.root.mkdir()
        _settings_of(daemon).write_text("{}")
        daemon.network_flags = ()
        daemon.more_flags = (f"--config-file={_settings_of(daemon)}",)
    return daemons


class Engines:
    """The running engines. Only for a sandbox, with which they end."""

    def __init__(self, net: Net, daemons: dict[str, DockerDaemon]) -> None:
        self.net = net
        self.daemons = daemons
        self._events: dict[tuple[str, str], list[int]] = {}
        self._news = threading.Condition()
        for directory in _SHARED_DIRS:  # or dockerd would use this machine's containerd, and leave files behind
            Path(directory).mkdir(exist_ok=True)
            subprocess.run(["mount", "-t", "tmpfs", "peers", directory], check=True)
        os.environ["DOCKER_SERVICE_PREFER_OFFLINE_IMAGE"] = "1"  # or Swarm tries a pull for each container
        for host in daemons:
            net.host_of(host)
        with ThreadPoolExecutor() as threads:
            list(threads.map(self.start, daemons))
        for daemon in daemons.values():
            daemon.load_image()

    def start(self, node: str) -> None:
        """Start an engine, for the first time or after its death, and observe it."""
        self.net.call_at(node, self.daemons[node].start)
        filters = {"type": "container", "event": ["start", "destroy"], "label": LABEL}
        events = self.daemons[node].client().events(decode=True, filters=filters)
        threading.Thread(target=self._observe, args=(events,), daemon=True).start()

    def wait_for(self, action: str, workload: str, count: int) -> int:
        """Return when so many containers of a workload have had this event, in nanoseconds of the wall clock."""
        with self._news:
            times_ns = self._events.setdefault((action, workload), [])
            if not self._news.wait_for(lambda: len(times_ns) >= count, EVENTS_WAIT_S):
                raise RuntimeError(f"{workload}: only {len(times_ns)} of {count} containers had a {action} event")
            return sorted(times_ns)[count - 1]

    def pids(self) -> list[int]:
        return [daemon.process.pid for daemon in self.daemons.values() if daemon.process]

    def _observe(self, events: Iterator[dict[str, Any]]) -> None:
        with suppress(OSError):  # the engine was killed
            for event in events:
                with self._news:
                    key = (event["Action"], event["Actor"]["Attributes"][LABEL])
                    self._events.setdefault(key, []).append(event["timeNano"])
                    self._news.notify_all()


def read_processor_s() -> Counter[str]:
    """Return the processor time of the sandbox so far, by kind of process. Ended ones count with their parent.

    Those of an agent are its `tools`: nft, ip and iptables.
    """
    used_s: Counter[str] = Counter()
    for process in psutil.process_iter():
        with suppress(psutil.NoSuchProcess):
            kind, times = _classify(process), process.cpu_times()
            used_s[kind] += times.user + times.system
            used_s["tools" if kind == "agents" else kind] += times.children_user + times.children_system
    return used_s


def wait_until_idle() -> None:
    """Wait until the sandbox uses little CPU time, so that background work does not affect the next measurement."""
    deadline_s = time.monotonic() + _IDLE_WAIT_MAX_S
    while time.monotonic() < deadline_s:
        before_s = read_processor_s()
        time.sleep(_IDLE_SAMPLE_S)
        used_s = read_processor_s() - before_s
        if used_s.total() - used_s["other"] < _IDLE_CPUS * _IDLE_SAMPLE_S:
            return


def _classify(process: psutil.Process) -> str:
    if process.name().startswith(OF_DOCKER):
        return "docker"
    command = " ".join((process.name(), *process.cmdline()))
    return next((kind for mark, kind in _KINDS.items() if mark in command), "other")


def _settings_of(daemon: DockerDaemon) -> Path:
    return daemon.root / "daemon.json"
