"""Build the node information that the agent sends to coordinators: resources, volumes and current capabilities."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace

from loguru import logger

from cloudless.adapters.host import tar_stream
from cloudless.agent.coordinators.session_pool import SessionPool
from cloudless.agent.state.devices import DeviceMonitor
from cloudless.agent.state.disk_space import DiskMonitor
from cloudless.agent.state.network_drives import DriveMonitor
from cloudless.agent.state.node_availability import Reachability
from cloudless.agent.state.volume_trash import VolumeTrash
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.docker_monitor import NAME as DOCKER
from cloudless.agent.tasks.docker_monitor import DockerMonitor
from cloudless.core.model import NodeCondition, NodeInfo, NodeNetwork
from cloudless.core.model.storage.standby_download import DownloadReport
from cloudless.core.network.kernel.host_network import is_loopback
from cloudless.core.tasks.gpus import GpuVendor
from cloudless.core.tasks.network_drives import DRIVER
from cloudless.core.tasks.node_features import (
    BE_REACHED,
    CAPABILITIES_FOR_0_14_COORDINATORS,
    CONTAINER_GPUS,
    FEATURE_DESCRIPTIONS,
    FILES,
    GPUS,
    LIMIT_CONTAINER_MEMORY,
    MOVE_VOLUMES,
    NEWEST_FIELDS,
    RETAIN_VOLUMES,
    SECRETS,
    START,
)

RESTART_NOTICE_TIMEOUT_S = 1.0
"""How long a stopping agent waits for the cluster to receive its restart notice."""
SHUTDOWN_NOTICE_TIMEOUT_S = 2.0


@dataclass(slots=True)
class NodeDescription:
    """Combines the node information from startup with the node's current state.

    `start` is the information from startup, and the other components provide later changes. `counts_gpus` is true if
    the number of GPUs is detected instead of configured. Detection is repeated because a driver may be loaded after the
    agent has started. Each function in `condition_sources` returns the conditions that one component currently detects.
    """

    start: NodeInfo
    disk_space: DiskMonitor
    docker: DockerMonitor
    reachability: Reachability
    volumes: VolumeStore
    trash: VolumeTrash
    devices: DeviceMonitor
    drives: DriveMonitor
    counts_gpus: bool = False
    restarting: bool = False
    shutdown: NodeCondition | None = None
    describe_network: Callable[[], NodeNetwork | None] = lambda: None
    describe_pool: Callable[[], dict[str, str]] = dict
    describe_downloads: Callable[[], DownloadReport | None] = lambda: None
    get_memory_used_percent: Callable[[], int] = int
    condition_sources: list[Callable[[], Iterable[NodeCondition]]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.condition_sources.append(lambda: [self.shutdown] if self.shutdown else [])
        for feature, reason in self.start.unable.items():
            logger.warning("this node cannot {}: {}", FEATURE_DESCRIPTIONS[feature], reason)

    def read(self) -> NodeInfo:
        """Build an up-to-date description of this node's resources, features and problems for the coordinators."""
        faults = {
            START: "the agent is restarting" if self.restarting else self.disk_space.fault,
            BE_REACHED: self.reachability.fault,
            RETAIN_VOLUMES: self.trash.fault,
        }
        if self.shutdown is not None:
            faults[START] = self.shutdown.message
        containers = self.docker.offered
        if containers and not self.docker.engine_info.limits_memory:
            faults[LIMIT_CONTAINER_MEMORY] = "Docker has no memory cgroup controller"
        gpus = max(self.start.capacity.gpus, len(self.devices.gpus) if self.counts_gpus else 0)
        features = self._find_gpu_problems(gpus) | self.describe_pool()
        faults |= features
        drivers = [DRIVER + name for name in self.docker.volume_drivers] if containers else []
        return replace(
            self.start,
            executors=(*self.start.executors, DOCKER) if containers else self.start.executors,
            unable={**self.start.unable, **{feature: fault for feature, fault in faults.items() if fault}},
            restarting=self.restarting,
            network=self.describe_network(),
            conditions=self.list_conditions(),
            # Nodes on a loopback address share one host, so its memory use does not distinguish them.
            memory_used_percent=0 if is_loopback(self.start.address) else self.get_memory_used_percent(),
            volumes=self.volumes.volumes,
            trash=self.trash.describe(),
            downloads=self.describe_downloads(),
            devices=self.devices.paths if containers else (),
            capacity=replace(self.start.capacity, gpus=gpus),
            capabilities=(
                *self.start.capabilities,
                *self.drives.features,
                *drivers,
                *(feature for feature, fault in features.items() if not fault),
            ),
        )

    def list_conditions(self) -> tuple[NodeCondition, ...]:
        return tuple(condition for source in self.condition_sources for condition in source())

    def _find_gpu_problems(self, gpu_count: int) -> dict[str, str]:
        """Return a dictionary that maps each GPU feature to the reason why it is unavailable on this node, or to "" if
        there is no problem.

        A node without GPUs reports no problems.
        """
        detected = self.devices.gpus
        hint = "start the `nvidia-persistenced` service, or set CLOUDLESS_GPUS to the actual number of GPUs"
        detection_error = (
            f"only {len(detected)} of the node's {gpu_count} GPUs could be identified: {hint}"
            if len(detected) < gpu_count
            else ""
        )
        lacks_toolkit = any(gpu.vendor is GpuVendor.NVIDIA for gpu in detected) and not self.docker.engine_info.nvidia
        toolkit_error = (
            "Docker cannot use NVIDIA GPUs: install the NVIDIA Container Toolkit, then restart Docker"
            if lacks_toolkit
            else ""
        )
        inaccessible = sorted(
            {path for gpu in detected for path in gpu.devices if not os.access(path, os.R_OK | os.W_OK)}
        )
        permission_error = (
            f"the agent does not have permission to open {inaccessible[0]}: add the agent's user to the group that "
            "owns the device"
            if inaccessible
            else ""
        )
        return {GPUS: detection_error or permission_error, CONTAINER_GPUS: detection_error or toolkit_error}

    async def announce_restart(self, links: SessionPool) -> None:
        """Notify the coordinators that the agent is exiting only temporarily, for a restart."""
        self.restarting = True
        if await links.publish_node_info(RESTART_NOTICE_TIMEOUT_S):
            logger.info("notified the cluster that this agent is restarting")

    async def announce_shutdown(self, links: SessionPool, condition: NodeCondition) -> bool:
        """Notify the coordinators that the host is shutting down, and return whether the leader can act on it."""
        self.shutdown = condition
        return await links.publish_node_info(SHUTDOWN_NOTICE_TIMEOUT_S)


async def detect_features(process_features: Mapping[str, str], files_fault: str) -> dict[str, str]:
    """Map each feature that is fixed at startup to the reason why it is unavailable, or to ""."""
    return {
        **process_features,
        SECRETS: files_fault,
        FILES: files_fault,
        MOVE_VOLUMES: await asyncio.to_thread(tar_stream.check_copy_support),
        **dict.fromkeys((*CAPABILITIES_FOR_0_14_COORDINATORS, NEWEST_FIELDS), ""),
    }
