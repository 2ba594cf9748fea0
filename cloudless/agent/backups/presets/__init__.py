"""The commands of the dump presets. They run in the database's image, so they are POSIX shell scripts.

A dump is plain SQL after a header of comments. The header holds everything that a restore needs to know about the
server, because the restore script has no access to the workload's secrets, configuration files or command line.
Dumps are stored in targets: a restore script must keep reading the headers of all earlier releases.
"""

from __future__ import annotations

from collections.abc import Iterable
from importlib.resources import files

from cloudless.core.backups.volumes.presets import Preset

LOAD_MEMORY_MAX_MB = 1024


def build_dump_command(preset: Preset, mount_paths: Iterable[str]) -> tuple[str, ...]:
    """`mount_paths` are the paths of the volume in the task. An image volume has none."""
    return _build_command(f"{preset.name}_dump.sh", *mount_paths)


def build_restore_command(preset: Preset, memory_limit_mb: int, *, check: bool) -> tuple[str, ...]:
    """With `check`, the command also checks the loaded tables. This may modify the database."""
    memory_mb = min(memory_limit_mb or LOAD_MEMORY_MAX_MB, LOAD_MEMORY_MAX_MB)
    return _build_command(f"{preset.name}_restore.sh", str(memory_mb), "check" if check else "restore")


def _build_command(script_name: str, *arguments: str) -> tuple[str, ...]:
    script = "".join(files(__name__).joinpath(name).read_text("utf-8") for name in ("prelude.sh", script_name))
    return "/bin/sh", "-c", script, script_name, *arguments
