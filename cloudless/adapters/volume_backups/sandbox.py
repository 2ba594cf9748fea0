"""The process that runs a check or restore command of a process workload, isolated from the node.

The command gets its own mount, PID, network, IPC and UTS namespaces. Its root directory contains the node's programs
and libraries (read-only), an empty /tmp and the restored volume. It has only a loopback interface.

::

    agent ──► this process ──► PID 1 of the sandbox ──► the command

The first two children die with their parents, and the kernel then kills everything in the sandbox.

The agent sends the spec over a control socket after it has moved this process into its cgroups. Setup errors are
returned over that socket, so that a fault of the node is never reported as a failed check of a backup.
"""

from __future__ import annotations

import ctypes
import fcntl
import glob
import json
import os
import signal
import socket
import struct
import sys
from pathlib import Path
from typing import NoReturn, TypedDict

from cloudless.adapters.host.safe_paths import open_beneath
from cloudless.adapters.volume_backups.mount_calls import MountFlag, check_result, mount
from cloudless.errors import CloudlessError

SETUP_FAILED, NOT_EXECUTABLE, NOT_FOUND = 125, 126, 127
HOST_PATHS = (
    "/usr /bin /sbin /lib /lib32 /lib64 /libx32 /opt /nix/store /etc/alternatives /etc/ld.so.* /etc/passwd /etc/group "
    "/etc/localtime /etc/locale.alias"
).split()
DEVICES = ("null", "zero", "full", "random", "urandom")
ROOT_CAPABILITIES = frozenset({0, 1, 3, 4, 5, 6, 7})
"""CHOWN, DAC_OVERRIDE, FOWNER, FSETID, KILL, SETGID and SETUID."""

_NEW_MOUNTS, _NEW_UTS, _NEW_IPC, _NEW_PIDS, _NEW_NETWORK = 0x20000, 0x4000000, 0x8000000, 0x20000000, 0x40000000
_DETACH = 0x2
_PR_SET_PDEATHSIG, _PR_CAPBSET_DROP, _PR_SET_NO_NEW_PRIVS = 1, 24, 38
_SIOCSIFFLAGS, _IFF_UP = 0x8914, 0x1

_libc = ctypes.CDLL(None, use_errno=True)


class SandboxSpec(TypedDict):
    """`root` is an empty directory. `mounts` maps paths in the sandbox to writable host paths. `hidden` lists host
    directories that must be invisible even if they are below one of `HOST_PATHS`.
    """

    agent_pid: int
    root: str
    mounts: dict[str, str]
    hidden: list[str]
    user: int
    group: int
    argv: list[str]
    env: dict[str, str]
    working_dir: str


def main(control_fd: str) -> None:
    os.set_inheritable(int(control_fd), False)
    with open(int(control_fd), "rb", closefd=False) as file:
        spec: SandboxSpec = json.loads(file.readline())
    try:
        _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != spec["agent_pid"]:
            return
        Path("/proc/self/oom_score_adj").write_bytes(b"1000")  # the kernel must kill the command before any task
        check_result(_libc.unshare(_NEW_MOUNTS | _NEW_UTS | _NEW_IPC | _NEW_PIDS | _NEW_NETWORK))
        _continue_in_child()
        _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        _enter_root(spec)
        with socket.socket() as control:
            fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
        _continue_in_child()
        _drop_privileges(spec)
    except (OSError, CloudlessError) as error:
        os.write(int(control_fd), str(error).encode(errors="replace"))
        os._exit(SETUP_FAILED)
    _execute(spec)


def _continue_in_child() -> None:
    """Fork, and return only in the child. The parent reaps processes and exits with the child's exit code."""
    child = os.fork()
    while child:
        pid, status = os.wait()
        if pid == child:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)


def _enter_root(spec: SandboxSpec) -> None:
    root = Path(spec["root"])
    os.umask(0o022)
    mount("", "/", "", MountFlag.RECURSIVE | MountFlag.PRIVATE)
    mount("tmpfs", root, "tmpfs", MountFlag.NO_SUID | MountFlag.NO_DEVICES, "mode=755,size=1m")
    for path in (path for pattern in HOST_PATHS for path in glob.glob(pattern) if os.path.exists(path)):
        _bind(path, root, path, MountFlag.READ_ONLY | MountFlag.NO_DEVICES)
        for hidden in list_aliases(Path(path), spec["hidden"]):
            if os.path.isdir(f"{root}{hidden}"):
                mount("tmpfs", f"{root}{hidden}", "tmpfs", MountFlag.READ_ONLY)
    _add_system_files(root)
    for target, source in sorted(spec["mounts"].items()):
        _bind(source, root, target, MountFlag.NO_DEVICES)
    os.chdir(root)
    check_result(_libc.pivot_root(b".", b"."))
    check_result(_libc.umount2(b".", _DETACH))  # the node's root directory
    os.chdir(spec["working_dir"] if os.path.isdir(spec["working_dir"]) else "/tmp")


def list_aliases(host_path: Path, directories: list[str]) -> list[Path]:
    """Return the paths at which a mount of `host_path` exposes the directories. On some hosts, /opt is a symlink."""
    source = host_path.resolve()
    return [host_path / path.relative_to(source) for path in map(Path, directories) if path.is_relative_to(source)]


def _add_system_files(root: Path) -> None:
    for name in DEVICES:
        _bind(f"/dev/{name}", root, f"/dev/{name}", MountFlag.READ_ONLY)
    for name, target in (("fd", "fd"), ("stdin", "fd/0"), ("stdout", "fd/1"), ("stderr", "fd/2")):
        (root / "dev" / name).symlink_to(f"/proc/self/{target}")
    for name in ("dev/shm", "proc", "etc"):
        (root / name).mkdir(exist_ok=True)
    (root / "etc/hosts").write_bytes(b"127.0.0.1 localhost\n")
    mount("tmpfs", root / "dev/shm", "tmpfs", MountFlag.NO_SUID | MountFlag.NO_DEVICES, "mode=1777,size=256m")
    mount("proc", root / "proc", "proc", MountFlag.READ_ONLY | MountFlag.NO_SUID | MountFlag.NO_DEVICES, "subset=pid")


def _bind(source: str, root: Path, target: str, flags: int) -> None:
    with open_beneath(root, target, "directory" if os.path.isdir(source) else "file") as resolved:
        mount_point = root / resolved.path
    mount(source, mount_point, "", MountFlag.BIND)
    mount("", mount_point, "", MountFlag.BIND | MountFlag.REMOUNT | MountFlag.NO_SUID | flags)


def _drop_privileges(spec: SandboxSpec) -> None:
    for capability in sorted(set(range(64)) - ROOT_CAPABILITIES):
        try:
            _prctl(_PR_CAPBSET_DROP, capability)
        except PermissionError:
            raise
        except OSError:  # the kernel has no further capabilities
            break
    _prctl(_PR_SET_NO_NEW_PRIVS, 1)
    os.fchown(1, spec["user"], -1)  # lets the command open /dev/stdout
    os.setgroups([])
    os.setgid(spec["group"])
    os.setuid(spec["user"])
    # Clear the inheritable set, through which root could keep other capabilities across exec.
    mask = 0 if spec["user"] else sum(1 << capability for capability in ROOT_CAPABILITIES)
    check_result(_libc.capset((ctypes.c_uint32 * 2)(0x20080522, 0), (ctypes.c_uint32 * 6)(mask, mask)))


def _execute(spec: SandboxSpec) -> NoReturn:
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these signals
        signal.signal(number, signal.SIG_DFL)
    name = spec["argv"][0]
    # `os.execvpe` imports a module, which may not exist in the sandbox.
    candidates = [] if "/" in name else [f"{directory}/{name}" for directory in spec["env"]["PATH"].split(":")]
    try:
        os.execve(next((path for path in candidates if os.access(path, os.X_OK)), name), spec["argv"], spec["env"])
    except OSError as error:
        print(f"cannot run {name}: {error.strerror}", file=sys.stderr, flush=True)
        os._exit(NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE)


def _prctl(option: int, value: int) -> None:
    check_result(_libc.prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))))
