"""Read the preloaded libraries and their settings from a running server, for the conversion of its data.

Only the task has the configuration files that its entry point generates or its service mounts. The task is stopped
during the conversion, so the result of the rehearsal is kept. It stays in memory, because it can contain secrets.
"""

from __future__ import annotations

from loguru import logger

from cloudless.agent.backups.dump_command import run_dump, select_task
from cloudless.agent.backups.presets import build_script_command
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.volumes.mounts import list_mounts
from cloudless.errors import BackupError, CloudlessError

READ_TIMEOUT_S = 30.0
SETTINGS_BYTES_MAX = 1 << 20


class ServerSettings:
    def __init__(self, volumes: VolumeStore, runner: TaskRunner) -> None:
        self._volumes = volumes
        self._runner = runner
        self._rehearsed: dict[str, bytes] = {}

    async def read(self, volume_id: str, workload: str, *, is_rehearsal: bool) -> bytes | None:
        """Return the lines of a configuration file, or None if the server cannot be queried."""
        if is_rehearsal:
            self._rehearsed.pop(volume_id, None)
            try:
                self._rehearsed[volume_id] = await self._query(volume_id, workload)
            except CloudlessError as error:
                logger.info("the upgrade uses only the configuration files in the volume: {}", error.message)
        return self._rehearsed.get(volume_id)

    async def _query(self, volume_id: str, workload: str) -> bytes:
        volume, output = self._volumes.get(volume_id), bytearray()

        async def collect(data: bytes) -> None:
            output.extend(data)
            if len(output) > SETTINGS_BYTES_MAX:
                raise BackupError("the settings of PostgreSQL are too large")

        target = select_task(self._runner, volume, workload, "read the settings of PostgreSQL")
        paths = (mount.mount_path for mount in list_mounts(target.request.spec, volume.name))
        command = build_script_command(["postgresql_login", "postgresql_header", "postgresql_settings"], *paths)
        await run_dump(target, command, READ_TIMEOUT_S, collect)
        return bytes(output)
