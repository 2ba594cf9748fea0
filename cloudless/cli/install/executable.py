"""Locate the cloudless executable for a service, and make it available on the PATH."""

from __future__ import annotations

import shutil
import sys
import sysconfig
from hashlib import sha256
from importlib.metadata import PackageNotFoundError, distribution
from pathlib import Path

import click

from cloudless import __version__
from cloudless.cli.install.environments import PROGRAM_LINK, find_root
from cloudless.cli.install.systemd_unit import PATH

NAME = "cloudless"
_WRITABLE_BY_OTHERS = 0o002


def find_program() -> tuple[str, ...]:
    """Return the command line that starts this cloudless installation. The command uses an absolute path."""
    if root := find_root(Path(sys.prefix)):
        return (str(root / PROGRAM_LINK),)  # This path stays valid after an upgrade.
    script = Path(sysconfig.get_path("scripts")) / NAME
    if script.is_file():
        return (str(script),)
    on_path = shutil.which(NAME)
    return (on_path,) if on_path else (sys.executable, "-m", "cloudless.cli.main")


def find_build() -> str:
    """Return the build ID of this cloudless installation. The ID is the version plus a hash that distinguishes builds
    of the same version.
    """
    try:
        record = distribution(NAME).read_text("RECORD")  # RECORD contains a hash of every installed file.
    except PackageNotFoundError:
        record = None
    return f"{__version__}, build {sha256(record.encode()).hexdigest()[:12]}" if record else __version__


def put_on_path(directory: Path) -> None:
    """Create a symlink to the cloudless executable in `directory`, unless `cloudless` is already on the PATH."""
    program, link = Path(find_program()[0]), directory / NAME
    if shutil.which(NAME, path=f"{directory}:{PATH}") or program.name != NAME:
        return
    directory.mkdir(parents=True, exist_ok=True)
    link.unlink(missing_ok=True)  # Remove a dangling symlink to an earlier installation.
    link.symlink_to(program)


def warn_about_ownership() -> None:
    """Warn if a non-root user can modify the cloudless executable. This is a risk because the service runs the
    executable as root.
    """
    program = Path(find_program()[0]).resolve()
    stat = program.stat()
    if stat.st_uid != 0 or stat.st_mode & _WRITABLE_BY_OTHERS:
        click.echo(
            f"warning: users other than root can modify the path {program} and could gain root access through this "
            "service; install cloudless as root, for example in /opt/cloudless",
            err=True,
        )
