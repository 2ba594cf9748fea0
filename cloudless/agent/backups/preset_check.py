"""Test whether a preset can log in to a running database and dump all of it, without dumping anything."""

from __future__ import annotations

from cloudless.agent.backups.dump_command import select_task
from cloudless.agent.backups.presets import build_check_command
from cloudless.agent.backups.task_scripts import run_script
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.backups.volumes.presets import Preset
from cloudless.core.model import HeldVolume
from cloudless.core.volumes.mounts import list_mounts


async def find_preset_obstacle(runner: TaskRunner, volume: HeldVolume, workload: str, preset: Preset) -> str:
    """Return why every dump would fail, or "". Raises CloudlessError if that cannot be determined now."""
    target = select_task(runner, volume, workload, "log in to the database")
    paths = (mount.mount_path for mount in list_mounts(target.request.spec, volume.name))
    values = await run_script(target, build_check_command(preset, paths), "test of the login")
    return " ".join(values.get("obstacle", "").split())
