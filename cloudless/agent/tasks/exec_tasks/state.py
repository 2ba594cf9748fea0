"""The stored state of an exec task. The methods do blocking I/O and raise OSError."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import asdict, dataclass, fields
from pathlib import Path

from cloudless.adapters.host import procfs
from cloudless.adapters.host.durable_files import sync_directory, write_durably

STATE_FILE = "state.json"


@dataclass(slots=True, kw_only=True)
class ExecState:
    """`marker` is the environment entry of the command's processes. `pid` is 0 until the agent has seen the process."""

    attempt: int
    exec_id: str
    marker: str
    started_at_ms: int
    pid: int = 0
    start_ticks: int = 0
    boot_id: str = ""
    finished_at_ms: int = 0
    exit_code: int = -1
    message: str = ""

    @classmethod
    def load(cls, directory: Path) -> ExecState:
        try:
            document = json.loads((directory / STATE_FILE).read_bytes())
            return cls(**{field.name: document[field.name] for field in fields(cls) if field.name in document})
        except (ValueError, TypeError):
            message = "the result is unknown, because the task's state file is damaged"
            at_ms = directory.stat().st_mtime_ns // 1_000_000
            return cls(attempt=1, exec_id="", marker="", started_at_ms=at_ms, finished_at_ms=at_ms, message=message)

    def save(self, directory: Path) -> None:
        for path in (directory.parent, directory):
            if not path.exists():
                path.mkdir(mode=0o700, exist_ok=True)
                sync_directory(path.parent)
        write_durably(directory / STATE_FILE, json.dumps(asdict(self)))

    def identify_process(self, pid: int, container_id: str) -> bool:
        """Record the command's process, and return whether it was found.

        In an agent with its own PID namespace, `pid` may be an unrelated process.
        """
        with suppress(OSError):
            ticks = procfs.start_ticks(pid)
            if ticks is not None and container_id in Path(f"/proc/{pid}/cgroup").read_text():
                self.pid, self.start_ticks, self.boot_id = pid, ticks, procfs.boot_id()
        return self.pid != 0

    def is_process_running(self) -> bool:
        return self.boot_id == procfs.boot_id() and procfs.start_ticks(self.pid) == self.start_ticks
