"""A fake systemd: `systemctl` and `journalctl` commands that run the units in one directory.

It supports only the features that our units use. A service starts as its unit specifies, with only the variables from
its environment files, and keeps running after the command exits. `FakeSystemd` adds both commands to PATH and stops any
remaining services.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path

HOME = "SYSTEMD_STAND_IN"
STOP_S = 30.0


class FakeSystemd:
    """A fake systemd in a directory. Unit files are installed in `units`, and `booted` indicates that it is running."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.units = root / "units"
        self.booted = root / "booted"
        for directory in (self.units, self.booted, root / "bin", root / "state"):
            directory.mkdir(parents=True)
        for name in ("systemctl", "journalctl"):
            program = root / "bin" / name
            command = f'exec "{sys.executable}" -IS "{Path(__file__).resolve()}" {name} "$@"'
            program.write_text(f'#!/bin/sh\n{HOME}="{root}" {command}\n')
            program.chmod(0o755)

    @property
    def path(self) -> str:
        """Return a PATH on which the commands come first."""
        return f"{self.root / 'bin'}:{os.environ['PATH']}"

    def run(self, command: Sequence[str]) -> subprocess.CompletedProcess[bytes]:
        """Do what a command would, in this process."""
        with redirect_stdout(StringIO()) as out, redirect_stderr(StringIO()) as err:
            code = main(self.root, *command)
        return subprocess.CompletedProcess(command, code, out.getvalue().encode(), err.getvalue().encode())

    def pid(self, unit: str) -> int:
        return _Unit(self.root, unit).pid

    def calls(self) -> list[str]:
        """Return the `systemctl` commands that were run, excluding queries."""
        log = self.root / "calls"
        return log.read_text().splitlines() if log.exists() else []

    def count_reloads(self) -> int:
        """Return how often systemd was reloaded. Like the real commands, `enable` and `disable` also reload it."""
        log = self.root / "reloads"
        return len(log.read_text().splitlines()) if log.exists() else 0

    def close(self) -> None:
        for file in self.units.glob("*.service"):
            _Unit(self.root, file.name).stop()


class _Unit:
    """One service: its file, and what is known of its present life."""

    def __init__(self, root: Path, name: str) -> None:
        self.name = name if name.endswith(".service") else f"{name}.service"
        self.file = root / "units" / self.name
        self.log = root / "state" / f"{self.name}.log"
        self.enabled = root / "state" / f"{self.name}.enabled"
        self.loaded = root / "state" / f"{self.name}.loaded"
        self._state = root / "state" / f"{self.name}.json"

    @property
    def pid(self) -> int:
        return json.loads(self._state.read_text())["pid"] if self._state.exists() else 0

    @property
    def runs(self) -> bool:
        try:
            fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        except OSError:
            return False
        return self.pid > 0 and fields[0] not in "ZX"

    def settings(self, name: str) -> list[str]:
        lines = self.file.read_text().splitlines()
        return [line.partition("=")[2].replace("%%", "%") for line in lines if line.startswith(f"{name}=")]

    def start(self) -> None:
        variables = {}
        for line in self.settings("Environment"):
            variables.update(word.split("=", 1) for word in shlex.split(line))
        for name in self.settings("EnvironmentFile"):
            lines = Path(name.removeprefix("-")).read_text().splitlines()
            pairs = [line.split("=", 1) for line in lines if "=" in line and line[0] not in "#;"]
            variables.update({name: _read_value(value) for name, value in pairs if name.isidentifier()})
        with self.log.open("ab") as log:
            argv = shlex.split(self.settings("ExecStart")[0].replace("$$", "$"))
            child = subprocess.Popen(
                argv, env=variables, cwd="/", stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        self._state.write_text(json.dumps({"pid": child.pid}))

    def stop(self) -> None:
        if not self.runs:
            return
        os.kill(self.pid, signal.SIGTERM)
        until_s = time.monotonic() + STOP_S
        while self.runs and time.monotonic() < until_s:
            time.sleep(0.05)
        if self.runs:
            os.kill(self.pid, signal.SIGKILL)

    def show(self) -> str:
        active = "active" if self.runs else "failed" if self._state.exists() else "inactive"
        enabled = "enabled" if self.enabled.exists() else "disabled"
        is_stale = self.loaded.exists() and self.file.exists() and self.loaded.read_text() != self.modified
        return (
            f"ActiveState={active}\nExecMainStatus=0\nNRestarts=0\nUnitFileState={enabled}\n"
            f"NeedDaemonReload={'yes' if is_stale else 'no'}\nMainPID={self.pid if self.runs else 0}"
        )

    @property
    def modified(self) -> str:
        return str(self.file.stat().st_mtime_ns)


def _read_value(text: str) -> str:
    """Read a value as systemd does, which keeps a trailing comment."""
    return " ".join(shlex.split(text)) if text.startswith(("'", '"')) else text.strip()


def main(root: Path, program: str, *words: str) -> int:
    """Do what the words say; return the exit code."""
    if words == ("--version",):
        print("systemd 252 (stand-in)")
        return 0
    names = [word for word in words if not word.startswith("-")]
    if program == "journalctl":
        unit = _Unit(root, words[words.index("--unit") + 1])
        print(unit.log.read_text() if unit.log.exists() else "")
        return 0
    verb, unit = names[0], _Unit(root, names[-1])
    if verb != "show":
        with (root / "calls").open("a") as log:
            log.write(" ".join(names) + "\n")
    if verb not in ("daemon-reload", "reset-failed", "show") and not unit.file.exists():
        print(f"Unit {unit.name} could not be found.", file=sys.stderr)
        return 5
    if verb == "daemon-reload" or (verb in ("enable", "disable") and "--no-reload" not in words):
        with (root / "reloads").open("a") as log:
            log.write(f"{verb}\n")
        for loaded in (_Unit(root, file.name) for file in (root / "units").glob("*.service")):
            loaded.loaded.write_text(loaded.modified)
    match verb:
        case "show":
            print(unit.show())
        case "enable":
            unit.enabled.touch()
        case "disable":
            unit.enabled.unlink(missing_ok=True)
    if verb in ("stop", "restart") or (verb == "disable" and "--now" in words):
        unit.stop()
    if verb in ("start", "restart"):
        unit.start()
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(os.environ[HOME]), *sys.argv[1:]))
