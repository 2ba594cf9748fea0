"""What a task's process is given: its command with ports filled in, the executable found, a clean environment."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from cloudless.core.model import SIGNALS
from cloudless.core.tasks.environment import build_variables, fill_directories, fill_ports, port_variables
from cloudless.errors import Permanent
from cloudless.ports import ExecRequest, StartRequest

_DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def build_argv(request: StartRequest) -> list[str]:
    """Return command and arguments with port references replaced. Raises Permanent."""
    ports = port_variables(request.ports)
    words = (*request.spec.command, *request.spec.args)
    argv = [fill_directories(fill_ports(word, ports), request.env) for word in words]
    if not request.spec.command:
        raise Permanent("the task has no command", hint="the process executor runs spec.command, not an image")
    return argv


def build_exec_argv(request: ExecRequest) -> list[str]:
    """Return the words of a command beside the task, with port references replaced. Raises Permanent."""
    ports = port_variables(request.attempt.ports)
    argv = [fill_directories(fill_ports(word, ports), request.attempt.env) for word in request.command]
    if not argv or not argv[0] or any("\0" in word for word in argv):
        raise Permanent(f"{' '.join(argv)!r} cannot be a command")
    return argv


def build_environment(request: StartRequest, task_dir: Path) -> dict[str, str]:
    """Return the whole environment of the task: nothing of the agent's own but PATH and LANG. Raises Permanent."""
    minimal = {
        "PATH": os.environ.get("PATH", _DEFAULT_PATH),
        "LANG": os.environ.get("LANG", "C.UTF-8"),
        "HOME": str(task_dir / "home"),
        "TMPDIR": "/tmp" if request.spec.security_context.private_tmp else str(task_dir / "tmp"),
    }
    return {**minimal, **build_variables(request.task_id, request.spec.env, request.env, request.ports)}


def find_work(request: StartRequest, task_dir: Path) -> Path:
    """Return the directory that the task starts in."""
    return Path(request.spec.working_dir or task_dir / "home")


def signal_number(name: str) -> int:
    """Return the number of one of `SIGNALS`, SIGTERM for ""."""
    return SIGNALS[name or "SIGTERM"]


def find_executable(name: str, *, path: str, work: Path, may_run: Callable[[Path], bool] = lambda path: True) -> str:
    """Return where `name` is, as a shell would find it, which passes over what its user may not run.

    Raises Permanent if it is not there or not executable. Whether the user really may the kernel says at the start.
    """
    if "\0" in name or not name:
        raise Permanent(f"{name!r} cannot be a command")
    if "/" in name:
        found = work / name
        if not os.path.exists(found):
            raise Permanent(f"command not found: {name}")
        if not _is_executable(found):
            raise Permanent(f"not executable: {name}", hint="it is a directory, or lacks the x permission")
        return str(found)
    present = [Path(directory or ".") / name for directory in path.split(":")]
    if executable := [candidate for candidate in present if _is_executable(candidate)]:
        return str(next(filter(may_run, executable), executable[0]))
    if any(os.path.isfile(candidate) for candidate in present):
        raise Permanent(f"not executable: {name}", hint="it lacks the x permission")
    raise Permanent(f"command not found: {name}", hint="install it on this node, or give its full path")


def _is_executable(path: Path) -> bool:
    # Unlike Path.is_file, this takes a directory that may not be looked into for one that holds nothing.
    return os.path.isfile(path) and os.access(path, os.X_OK)
