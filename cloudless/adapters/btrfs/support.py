"""Detect whether this host can have a Btrfs pool, without starting a process or loading a kernel module."""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.host.mounts import MOUNTS, parse_mounts


def find_program(name: str) -> str | None:
    return shutil.which(name) or shutil.which(name, path="/usr/sbin:/sbin:/usr/bin:/bin")


def has_programs() -> bool:
    return all(map(find_program, ("btrfs", "mkfs.btrfs")))


def is_on_btrfs(path: Path) -> bool:
    mounts, path = parse_mounts(MOUNTS.read_text(encoding="latin-1")), path.resolve()
    return next((mounts[name].kind == "btrfs" for name in map(str, (path, *path.parents)) if name in mounts), False)


def has_kernel_support() -> bool:
    modules = f"/lib/modules/{os.uname().release}/modules.dep"
    for path, text in (("/proc/filesystems", b"\tbtrfs"), (modules, b"/btrfs.ko")):
        with suppress(OSError), open(path, "rb") as lines:
            if any(text in line for line in lines):
                return True
    return False


def check_pool_support(data_dir: Path) -> str:
    """Return the reason why `data_dir` cannot contain a pool, or "" if it can."""
    if os.geteuid() != 0:
        return "the agent does not run as root"
    if not has_kernel_support():
        return "the kernel does not support Btrfs"
    if not has_programs():
        return "the package btrfs-progs is not installed"
    if is_on_btrfs(data_dir):
        return ""
    if not os.access("/dev/loop-control", os.W_OK):
        return "the data directory is not on Btrfs, and the agent cannot use loop devices"
    missing = [name for name in ("fallocate", "losetup", "mount") if not find_program(name)]
    return f"the program {missing[0]} is not installed" if missing else ""
