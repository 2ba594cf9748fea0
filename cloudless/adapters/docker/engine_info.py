"""Extract the properties of a Docker installation that affect tasks from the engine's `/info` response."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cloudless.core.versions import parse_version

CONTAINERD_DATA_DIR = Path("/var/lib/containerd")
"""The default location of the containerd image store. The engine does not report the actual location."""
CONTAINERD_SOCKET = "/run/containerd/containerd.sock"
"""The socket of the system's containerd. An engine that starts its own containerd keeps the store in its root."""
NVIDIA_HOOK = "nvidia-container-runtime-hook"
NVIDIA_CDI_VERSION_MIN = (29, 2)
"""The first Docker release that uses the Container Device Interface (CDI) for `docker run --gpus`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineInfo:
    """The properties of a Docker installation. They change only when the engine restarts.

    - `data_dirs` lists the directories in which the engine stores images and containers.
    - `limits_memory` is false if the kernel has no memory controller for the engine.
    - `nvidia` means that the engine can give NVIDIA GPUs to containers.
    - `selinux` means that SELinux confines the engine's containers.
    - `snap` means that the engine is installed as a snap package.
    """

    data_dirs: tuple[Path, ...] = ()
    limits_memory: bool = True
    nvidia: bool = False
    selinux: bool = False
    snap: bool = False


def read_engine_info(info: Mapping[str, Any]) -> EngineInfo:
    """Convert the engine's `/info` response."""
    # The snap's data directory is configurable, but the snap always reports its own base system.
    is_snap = str(info.get("DockerRootDir")).startswith("/var/snap/") or str(info.get("OperatingSystem")).startswith(
        "Ubuntu Core"
    )
    return EngineInfo(
        data_dirs=_list_data_dirs(info),
        limits_memory=info.get("MemoryLimit") is not False,
        nvidia=_supports_nvidia(info),
        selinux="name=selinux" in (info.get("SecurityOptions") or ()),
        snap=is_snap,
    )


def _list_data_dirs(info: Mapping[str, Any]) -> tuple[Path, ...]:
    root = (Path(info["DockerRootDir"]),) if info.get("DockerRootDir") else ()
    uses_containerd = ["driver-type", "io.containerd.snapshotter.v1"] in (info.get("DriverStatus") or ())
    socket = (info.get("Containerd") or {}).get("Address") or CONTAINERD_SOCKET
    is_system = socket.removeprefix("/var") == CONTAINERD_SOCKET
    return (*root, CONTAINERD_DATA_DIR) if uses_containerd and is_system else root


def _supports_nvidia(info: Mapping[str, Any]) -> bool:
    """Return whether the engine supports `docker run --gpus`, which needs either NVIDIA's hook or CDI.

    The engine does not report the hook, so the agent searches for it as the engine does. An agent that runs in a
    container cannot see the hook, but a registered `nvidia` runtime shows that the hook is installed.
    """
    version = parse_version(str(info.get("ServerVersion"))) or (0, 0)
    devices = (str(device.get("ID")) for device in info.get("DiscoveredDevices") or ())
    uses_cdi = version[:2] >= NVIDIA_CDI_VERSION_MIN and any(name.startswith("nvidia.com/gpu=") for name in devices)
    return uses_cdi or "nvidia" in (info.get("Runtimes") or ()) or shutil.which(NVIDIA_HOOK) is not None
