"""Detect the GPUs of this host and their device files, using the same identifiers as the vendors' tools.

The NVIDIA driver lists GPUs in /proc, and the AMD driver lists them in its compute node topology. A GPU without an
identifier is skipped. NVIDIA GPUs get their identifier on first use or from nvidia-persistenced.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from cloudless.core.tasks.gpus import Gpu, GpuVendor

SHARED_DEVICES = ("/dev/nvidiactl", "/dev/nvidia-uvm", "/dev/nvidia-uvm-tools", "/dev/nvidia-modeset")
"""The device files that NVIDIA's libraries open in addition to the device file of each GPU."""
MODPROBE_TIMEOUT_S = 20.0
_LOAD_UVM = ("nvidia-modprobe", "--unified-memory", "--create-nvidia-device-file=0")
_NVIDIA_ID = re.compile(r"GPU-[0-9a-fA-F-]+")


def find_gpus(root: Path = Path("/")) -> tuple[Gpu, ...]:
    """List the GPUs of this host in the order in which their driver numbers them. `root` is the directory that contains
    /proc, /sys and /dev.
    """
    return (*_find_nvidia(root), *_find_amd(root))


def prepare_shared_devices(root: Path = Path("/")) -> list[str]:
    """Return the paths of the shared NVIDIA devices that exist. `root` is the directory that contains /dev.

    After a boot, the unified memory devices that CUDA needs do not exist until they are first used. They are created
    here, because NVIDIA's hook would create them only after the container's device list is final. This call blocks.
    """
    if not (root / "dev/nvidia-uvm").exists():
        with suppress(OSError, subprocess.TimeoutExpired):  # the hook can still create the devices
            subprocess.run(
                _LOAD_UVM, stdin=subprocess.DEVNULL, capture_output=True, check=False, timeout=MODPROBE_TIMEOUT_S
            )
    return [path for path in SHARED_DEVICES if (root / path[1:]).exists()]


def _find_nvidia(root: Path) -> Iterator[Gpu]:
    for path in sorted((root / "proc/driver/nvidia/gpus").glob("*/information")):
        properties = _read_properties(path, ":")
        device = f"/dev/nvidia{properties.get('Device Minor', '')}"
        if _NVIDIA_ID.fullmatch(properties.get("GPU UUID", "")) and (root / device[1:]).exists():
            yield Gpu(properties["GPU UUID"], GpuVendor.NVIDIA, (device,), _find_groups(root, device))


def _find_amd(root: Path) -> Iterator[Gpu]:
    nodes = [path for path in (root / "sys/class/kfd/kfd/topology/nodes").glob("*") if path.name.isdecimal()]
    index = 0
    for node in sorted(nodes, key=lambda path: int(path.name)):
        properties = _read_properties(node / "properties", " ")
        minor, unique = properties.get("drm_render_minor", "0"), properties.get("unique_id", "0")
        if minor in ("0", "-1"):
            continue  # this node is a CPU
        name = f"GPU-{int(unique):016x}" if unique.isdecimal() and int(unique) else str(index)
        index += 1
        devices = ("/dev/kfd", f"/dev/dri/renderD{minor}")
        if all((root / device[1:]).exists() for device in devices):
            yield Gpu(name, GpuVendor.AMD, devices, _find_groups(root, *devices))


def _read_properties(path: Path, separator: str) -> dict[str, str]:
    """Parse the `NAME<separator>VALUE` lines of a file. Return an empty dict if the file cannot be read."""
    with suppress(OSError, ValueError):
        parts = (line.partition(separator) for line in path.read_text(encoding="utf-8").splitlines())
        return {name.strip(): value.strip() for name, _, value in parts}
    return {}


def _find_groups(root: Path, *devices: str) -> tuple[int, ...]:
    groups: set[int] = set()
    for device in devices:
        with suppress(OSError):
            groups.add((root / device[1:]).stat().st_gid)
    return tuple(sorted(groups - {0}))
