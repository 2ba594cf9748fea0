"""Switch between the Python environments that are installed side by side on a host.

::

    /opt/cloudless/environments/env.*   one virtual environment per installed build
    /opt/cloudless/staged               a symlink to a complete environment that is not active yet
    /opt/cloudless/bin/cloudless        a symlink into the active environment, which the systemd units run
    /opt/cloudless/build                the ID of the active build

A process imports modules and starts helpers from the environment in which it started, so an environment is deleted only
when no process or unit uses it. In a manual installation, /opt/cloudless itself is the environment. Once that is
unused, symlinks replace it, so that /opt/cloudless/bin/python still works.

Callers hold a `flock` on /opt. Running this module activates the environment of the interpreter.
"""

from __future__ import annotations

import os
import shutil
import sys
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.host.durable_files import remove_durably, sync_directory
from cloudless.cli.install.service_paths import Layout, unit_name

ENVIRONMENTS, NAME_PREFIX, STAGED = "environments", "env.", "staged"
PROGRAM_LINK = "bin/cloudless"


def find_root(environment: Path) -> Path | None:
    """Return the installation directory that contains an environment, or None for a manual installation."""
    is_managed = environment.parent.name == ENVIRONMENTS and environment.name.startswith(NAME_PREFIX)
    return environment.parents[1] if is_managed else None


def activate(environment: Path) -> None:
    """Make services use an environment from their next start. An interruption leaves a working installation."""
    if (root := find_root(environment)) is None:
        return
    (root / "bin").mkdir(exist_ok=True)
    remove_durably(root / "build")
    _link(root / PROGRAM_LINK, environment / PROGRAM_LINK)
    for name in ("pip", "pip3"):
        _link(root / "bin" / name, environment / "bin" / "pip")
    (root / "bin" / "cloudlessctl").unlink(missing_ok=True)  # Release 0.14 installed this alias.
    remove_unused(environment)
    _link(root / "build", environment / "build")
    if (root / STAGED).resolve() == environment.resolve():
        remove_durably(root / STAGED)


def remove_unused(active: Path) -> None:
    """Delete the environments that are not active, staged or in use. Other files, such as data, are kept."""
    if (root := find_root(active)) is None:
        return
    units = Layout().units_dir.glob(unit_name("*"))  # A rollback pins an environment in a unit file.
    references = b"\n".join([_read_process_references(), *(unit.read_bytes() for unit in units if unit.is_file())])

    def is_used(directory: Path, prefix: str = "") -> bool:
        return any(os.fsencode(f"{path}/{prefix}") in references for path in (directory, directory.resolve()))

    if not is_used(root, "bin/python") and not is_used(root, "lib/"):
        _link_root(root, active)
    linked = {active.resolve(), (root / STAGED).resolve(), (root / "lib").resolve().parent}
    for environment in active.parent.glob(f"{NAME_PREFIX}*"):
        if environment.resolve() not in linked and not is_used(environment):
            shutil.rmtree(environment, ignore_errors=True)


def _link_root(root: Path, environment: Path) -> None:
    for name in ("pyvenv.cfg", "bin/python", "bin/python3", "lib", "lib64"):
        if (root / name).is_dir() and not (root / name).is_symlink():
            shutil.rmtree(root / name)
        if (environment / name).exists():
            _link(root / name, environment / name)


def _read_process_references() -> bytes:
    """Return the command lines and the mapped files of all processes."""
    contents = []
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        for name in ("cmdline", "maps"):
            with suppress(OSError):  # The process has exited.
                contents.append(Path("/proc", pid, name).read_bytes())
    return b"\n".join(contents)


def _link(path: Path, target: Path) -> None:
    """Atomically replace a file with a symlink."""
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    temporary.replace(path)
    sync_directory(path.parent)


if __name__ == "__main__":
    activate(Path(sys.prefix))
