"""Assign GPUs to a task and build the environment variables that identify them.

For a stored task without `TaskSpec.gives_gpus`, GPUs are only counted, and the task's
access to them does not change.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import Enum

from cloudless.core.model import TaskSpec, WorkloadSpec


class GpuVendor(Enum):
    NVIDIA = "NVIDIA"
    AMD = "AMD"


@dataclass(frozen=True, slots=True)
class Gpu:
    """A GPU on a node.

    `id` is the identifier that the vendor's tools use. `groups` are the groups that can open `devices` without root.
    """

    id: str
    vendor: GpuVendor
    devices: tuple[str, ...] = ()
    groups: tuple[int, ...] = ()


VARIABLES = {
    GpuVendor.NVIDIA: ("NVIDIA_VISIBLE_DEVICES", "CUDA_VISIBLE_DEVICES"),
    GpuVendor.AMD: ("ROCR_VISIBLE_DEVICES",),
}


def count_assigned_gpus(spec: TaskSpec | WorkloadSpec) -> int:
    """Return the number of GPUs to assign to a task."""
    return spec.requests.gpus if spec.gives_gpus else 0


def choose_gpus(free: Sequence[Gpu], count: int, before: Collection[str] = ()) -> list[Gpu]:
    """Select `count` available GPUs for a task.

    The task's previous GPUs are reused if all of them are free. Otherwise GPUs from a single vendor are preferred,
    because few programs can use both vendors.
    """
    reusable = [gpu for gpu in free if gpu.id in before]
    if len(reusable) == count:
        return reusable
    vendors = [vendor for vendor in GpuVendor if sum(gpu.vendor is vendor for gpu in free) >= count]
    return sorted(free, key=lambda gpu: gpu.vendor not in vendors[:1])[:count]


def build_gpu_variables(gpus: Sequence[Gpu]) -> dict[str, str]:
    """Return the environment variables that make a task use only its assigned GPUs."""
    ids = {vendor: ",".join(gpu.id for gpu in gpus if gpu.vendor is vendor) for vendor in GpuVendor}
    return {name: ids[vendor] for vendor, names in VARIABLES.items() if ids[vendor] for name in names}
