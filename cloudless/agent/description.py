"""What an agent says of its node in every session: what it is, what it holds, and what it can do now."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from dataclasses import dataclass, replace

from loguru import logger

from cloudless.adapters.host.shutdown import may_return
from cloudless.agent.coordinators.links import Links
from cloudless.agent.state.devices import DeviceWatch
from cloudless.agent.state.disk_space import DiskWatch
from cloudless.agent.state.drives import DriveWatch
from cloudless.agent.state.reach import Reachability
from cloudless.agent.state.trash import VolumeTrash
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.docker import NAME as DOCKER
from cloudless.agent.tasks.docker import DockerSupply
from cloudless.core.model import NodeInfo, NodeNetwork
from cloudless.core.tasks.gpus import GpuVendor
from cloudless.core.tasks.network_drives import DRIVER
from cloudless.core.tasks.node_features import BE_REACHED, CONTAINER_GPUS, GPUS, RETAIN_VOLUMES, START, WORDS

GOODBYE_S = 1.0
"""An agent that stops waits so long for the cluster to hear of it."""


@dataclass(slots=True)
class NodeDescription:
    """`start` is what the node was when its agent started; the others know what has changed since.

    `counts_gpus`: its operator does not say how many GPUs it has. A driver may be loaded after the agent has started.
    """

    start: NodeInfo
    disk_space: DiskWatch
    docker: DockerSupply
    reach: Reachability
    volumes: VolumeStore
    trash: VolumeTrash
    devices: DeviceWatch
    drives: DriveWatch
    counts_gpus: bool = False
    restarting: bool = False
    describe_network: Callable[[], NodeNetwork | None] = lambda: None

    def __post_init__(self) -> None:
        for feature, why_not in self.start.unable.items():
            logger.warning("this node cannot {}: {}", WORDS[feature], why_not)

    def read(self) -> NodeInfo:
        """Return what is to be said now."""
        faults = {
            START: "its agent restarts" if self.restarting else self.disk_space.fault,
            BE_REACHED: self.reach.fault,
            RETAIN_VOLUMES: self.trash.fault,
        }
        containers = self.docker.offered
        gpus = max(self.start.capacity.gpus, len(self.devices.gpus) if self.counts_gpus else 0)
        gpu_faults = self._find_gpu_faults(gpus)
        faults |= gpu_faults
        drivers = [DRIVER + name for name in self.docker.volume_drivers] if containers else []
        return replace(
            self.start,
            executors=(*self.start.executors, DOCKER) if containers else self.start.executors,
            unable={**self.start.unable, **{feature: fault for feature, fault in faults.items() if fault}},
            restarting=self.restarting,
            network=self.describe_network(),
            volumes=self.volumes.held,
            trash=self.trash.describe(),
            devices=self.devices.paths if containers else (),
            capacity=replace(self.start.capacity, gpus=gpus),
            capabilities=(
                *self.start.capabilities,
                *self.drives.features,
                *drivers,
                *(feature for feature, fault in gpu_faults.items() if not fault),
            ),
        )

    def _find_gpu_faults(self, counted: int) -> dict[str, str]:
        """Return why GPUs cannot be handed over, "" if they can; a node without any could."""
        known = self.devices.gpus
        cure = "start nvidia-persistenced, or correct CLOUDLESS_GPUS"
        fault = f"only {len(known)} of its {counted} GPUs tell their names: {cure}" if len(known) < counted else ""
        lacks = any(gpu.vendor is GpuVendor.NVIDIA for gpu in known) and "nvidia" not in self.docker.runtimes
        runtime = (
            "its Docker engine has no NVIDIA runtime: `nvidia-ctk runtime configure`, then restart it" if lacks else ""
        )
        closed = sorted({path for gpu in known for path in gpu.devices if not os.access(path, os.R_OK | os.W_OK)})
        rights = (
            f"its agent may not open {closed[0]}: add the agent's user to the group of the device" if closed else ""
        )
        return {GPUS: fault or rights, CONTAINER_GPUS: fault or runtime}

    async def say_goodbye(self, links: Links) -> None:
        """Tell the cluster that this agent will be back soon, if that is likely."""
        self.restarting = await asyncio.to_thread(may_return)
        if self.restarting and await links.tell_info(GOODBYE_S):
            logger.info("the cluster waits for this agent to return")
