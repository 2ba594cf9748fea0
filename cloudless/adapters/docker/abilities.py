"""What this engine can do of what a container is promised, by its own account.

An engine starts a container whose limit it cannot keep, and only warns: Raspberry Pi OS has no memory controller. One
without an init at hand refuses every container that is to have one.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.core.model import Limits
from cloudless.errors import Permanent

INITS = frozenset(
    {"catatonit", "docker-init", "dumb-init", "init", "my_init", "runit-init", "s6-svscan", "systemd", "tini"}
)
"""Programs that reap what others leave. Some insist on being the first process, as the `/init` of s6-overlay."""
_KEPT = {"MemoryLimit": "memory", "CpuCfsQuota": "cpu", "PidsLimit": "pids"}


class Abilities:
    """Asks once for as long as the engine answers; `forget` when it has been away."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._told: Mapping[str, Any] | None = None

    def forget(self) -> None:
        """It may come back as another version."""
        self._told = None

    async def check_limits(self, limits: Limits) -> None:
        """Raise Permanent if the engine would drop one of them."""
        asked = {"memory": limits.memory_mb, "cpu": limits.cpu_millicores, "pids": limits.pids}
        if not any(asked.values()):
            return
        told = await self._ask()
        if dropped := [name for key, name in _KEPT.items() if asked[name] and told.get(key) is False]:
            raise Permanent(
                f"the Docker engine of this node cannot limit {' and '.join(dropped)}",
                hint="enable the control groups for it (on a Raspberry Pi: cgroup_enable=memory in cmdline.txt), or "
                f"leave out resources.limits.{dropped[0]}",
            )

    async def find_runtimes(self) -> frozenset[str]:
        """Return the names of what the engine can run containers with: `runc`, `nvidia`."""
        return frozenset((await self._ask()).get("Runtimes") or ())

    async def add_init(self, document: dict[str, Any]) -> None:
        """Let a container begin with the engine's init, unless there is none or the image begins with its own."""
        commit = (await self._ask()).get("InitCommit") or {}
        if commit.get("ID") == "N/A":
            return
        image = await self._engine.call(lambda client: client.inspect_image(document["Image"]))
        if not begins_with_init(document, image.get("Config") or {}):
            document["HostConfig"]["Init"] = True

    async def _ask(self) -> Mapping[str, Any]:
        if self._told is None:
            self._told = await self._engine.call(lambda client: client.info())
        return self._told or {}


def begins_with_init(document: Mapping[str, Any], image: Mapping[str, Any]) -> bool:
    """Return whether the first program of a container is an init; `image` is the configuration of its image."""
    entrypoint = document.get("Entrypoint", image.get("Entrypoint")) or ()
    # An entrypoint of its own makes the engine forget the image's command.
    command = document.get("Cmd") or (() if document.get("Entrypoint") else image.get("Cmd")) or ()
    words = [word for word in (*entrypoint, *command) if word]
    return bool(words) and PurePosixPath(str(words[0])).name in INITS
