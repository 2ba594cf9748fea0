"""Detect which container features the Docker engine supports.

If the engine cannot enforce a resource limit, it starts the container anyway and only prints a warning. For example,
Raspberry Pi OS has no memory controller. An engine without an init binary rejects every container that requests an init
process.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any

from cloudless.adapters.docker.container_config import add_devices
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_info import EngineInfo, read_engine_info
from cloudless.adapters.docker.runtime_directories import create_runtime_directories
from cloudless.adapters.docker.selinux import relabel_mounts
from cloudless.adapters.host.gpus import prepare_shared_devices
from cloudless.core.model import Limits
from cloudless.errors import PermanentError
from cloudless.ports import StartRequest

INIT_PROGRAMS = frozenset(
    {"catatonit", "docker-init", "dumb-init", "init", "my_init", "runit-init", "s6-svscan", "systemd", "tini"}
)
"""Known init programs, which reap orphaned processes. Some of them must run as PID 1, such as `/init` in s6-overlay."""
_LIMIT_NAMES = {"MemoryLimit": "memory", "CpuCfsQuota": "cpu", "PidsLimit": "pids"}


class EngineFeatures:
    """Query the features of the Docker engine and cache the result. Call `clear_cache` after an engine outage."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._info: Mapping[str, Any] | None = None
        self._description: EngineInfo | None = None

    def clear_cache(self) -> None:
        """Clear the cached information about the Docker engine. This is necessary after an engine restart, because the
        version may have changed.
        """
        self._info = self._description = None

    async def check_limits(self, limits: Limits) -> None:
        """Check that the Docker engine can enforce a task's resource limits. Raises PermanentError if a limit cannot be
        enforced.
        """
        requested = {"memory": limits.memory_mb, "cpu": limits.cpu_millicores, "pids": limits.pids}
        if not any(requested.values()):
            return
        info = await self._get_info()
        if unsupported := [name for key, name in _LIMIT_NAMES.items() if requested[name] and info.get(key) is False]:
            raise PermanentError(
                f"the Docker engine on this node cannot enforce {' and '.join(unsupported)} limits",
                hint="enable the cgroup controller (on a Raspberry Pi, add `cgroup_enable=memory` to "
                f"cmdline.txt), or remove `resources.limits.{unsupported[0]}`; a preview always needs these limits",
            )

    async def describe(self) -> EngineInfo:
        """Return the properties of the Docker installation. Raises ExecutorError."""
        if self._description is None:
            self._description = read_engine_info(await self._get_info())
        return self._description

    async def adapt_to_host(self, request: StartRequest, document: dict[str, Any]) -> None:
        """Add the shared NVIDIA devices, SELinux options and runtime directories that a container needs."""
        if "DeviceRequests" in document["HostConfig"]:
            add_devices(document["HostConfig"], await asyncio.to_thread(prepare_shared_devices))
        if (await self.describe()).selinux:
            document["HostConfig"] = relabel_mounts(document["HostConfig"], request.spec.volumes)
        if any(volume.host_path for volume in request.spec.volumes):
            document["HostConfig"] = create_runtime_directories(document["HostConfig"], request.spec.volumes)

    async def add_init(self, document: dict[str, Any]) -> None:
        """Enable Docker's init process in a container configuration.

        Do nothing if the engine has no init binary, or if the container already starts with an init program.
        """
        commit = (await self._get_info()).get("InitCommit") or {}
        if commit.get("ID") == "N/A":
            return
        image = await self._engine.get(f"/images/{document['Image']}/json")
        if not starts_with_init(document, image.get("Config") or {}):
            document["HostConfig"]["Init"] = True

    async def _get_info(self) -> Mapping[str, Any]:
        if self._info is None:
            self._info = await self._engine.call(lambda client: client.info())
        return self._info or {}


def starts_with_init(document: Mapping[str, Any], image: Mapping[str, Any]) -> bool:
    """Return whether a container's entrypoint is a known init program. `image` is the image configuration."""
    entrypoint = document.get("Entrypoint", image.get("Entrypoint")) or ()
    # If a container overrides the entrypoint, Docker ignores the default command of the image.
    command = document.get("Cmd") or (() if document.get("Entrypoint") else image.get("Cmd")) or ()
    argv = [argument for argument in (*entrypoint, *command) if argument]
    return bool(argv) and PurePosixPath(str(argv[0])).name in INIT_PROGRAMS
