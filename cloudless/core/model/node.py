"""Records that describe a node, which is a machine that runs an agent.

A node has three records, each with one writer. Operators write `NodeSpec`. The agent writes `NodeInfo` when it enrolls
and whenever the information changes. The leader writes `NodeStatus`, which records whether the node is reachable. The
phase that users see is computed from all three records.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from cloudless.core.model.node_condition import NodeCondition
from cloudless.core.model.resources import Resources
from cloudless.core.model.service import NodeNetwork
from cloudless.core.model.storage.standby_download import DownloadReport
from cloudless.core.model.storage.volume import HeldVolume, TrashedHostnames, TrashedVolume
from cloudless.core.model.taint import Taint
from cloudless.core.model.unknown_fields import Record

NODE_LABEL, HOSTNAME_LABEL = "cloudless.io/node", "cloudless.io/hostname"
"""Built-in labels that contain the ID and the name of each node.

The labels are computed instead of stored.
"""
ARCH_LABEL, KERNEL_ARCH_LABEL = "cloudless.io/arch", "cloudless.io/kernel-arch"
"""The CPU architectures of a node's operating system and kernel. The second label is set only if they differ."""
PUBLIC_ADDRESS_LABEL = "cloudless.io/public-address"
"""The comma-separated IP addresses at which visitors reach a node, if they differ from its advertised address."""
REBOOT_LABEL = "cloudless.io/reboot"
"""Marks a cordoned node during `node reboot`. The value records whether the node was already cordoned before."""


class NodePhase(Enum):
    """The state of a node as it is displayed to users.

    ENROLLING  the node is registered but has never been reachable
    READY      the node is reachable and accepts new tasks
    CORDONED   the node is reachable but does not accept new tasks
    DRAINING   the node is reachable, and its tasks are being moved to other nodes
    DRAINED    the node is reachable, is cordoned and has no tasks
    OFFLINE    the node has not sent a heartbeat within the node timeout
    """

    ENROLLING = "ENROLLING"
    READY = "READY"
    CORDONED = "CORDONED"
    DRAINING = "DRAINING"
    DRAINED = "DRAINED"
    OFFLINE = "OFFLINE"


class Reachability(Enum):
    """Whether the leader considers a node's agent reachable."""

    REACHABLE = "REACHABLE"
    UNREACHABLE = "UNREACHABLE"


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSpec(Record):
    """The desired state of a node, as set by operators.

    A node without this record accepts tasks and has no additional labels or taints.

    `drain_until_ms` is the wall-clock deadline of a drain, or 0 for no deadline. At the deadline, the remaining tasks
    are stopped regardless of availability. The deadline is compared with the leader's clock, so clock skew can make a
    drain end early or late. `drain_since_ms` is the start of the drain.

    `deleted_volumes` lists the IDs of persistent volumes that the agent must delete or has already deleted.
    `trashed_volumes` lists the IDs of deleted volumes that the agent must retain in its trash (`core.volumes.trash`).
    `dismissed_copies` lists the IDs of the copies that the node stored when a user deleted their volume. They keep
    their data, but do not prevent a new volume with the same name.
    """

    cordoned: bool = False
    draining: bool = False
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: tuple[Taint, ...] = ()
    drain_until_ms: int = 0
    drain_since_ms: int = 0
    deleted_volumes: tuple[str, ...] = ()
    trashed_volumes: tuple[str, ...] = ()
    trashed_hostnames: tuple[TrashedHostnames, ...] = ()
    dismissed_copies: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeInfo(Record):
    """The information that an agent reports about its node.

    - `address` is the `host:port` of the agent's gRPC server, which serves task logs.
    - `executors` lists the available executors, and `capabilities` lists other supported features.
    - `unable` maps each unsupported feature (`core.tasks.node_features`) to the reason why it is not supported.
    - `boot_id` changes on every reboot. It is used to detect tasks that cannot have survived.
    - `agent_id` is a random ID in the agent's data directory. It distinguishes two agents with the same node ID.
    - `incarnation` increases every time the agent starts.
    - `restarting` means that the agent is exiting and expects to be back soon. Its tasks keep running.
    - `volumes` lists the persistent volumes on the node's disk.
    - `trash` lists the deleted volumes that the agent retains. They are not included in `volumes`.
    - `stale` means that the record was restored from a backup and the agent has not reported since then.
    - `devices` lists the paths of the devices that can be passed to containers.
    - `network` is None until the agent has received a service map.
    - `conditions` lists the faults that the agent currently detects on the node.
    - `memory_reserve_mb` is the memory that the node reserves for the system. It is not included in `capacity`.
    - `memory_used_percent` is the host's measured memory use, or 0 if unknown.
    - `downloads` is None if the agent has not reported them.
    """

    id: str
    name: str = ""
    type: str = ""
    region: str = "local"
    zone: str = ""
    address: str = ""
    metrics_address: str = ""
    capacity: Resources = field(default_factory=Resources)
    executors: tuple[str, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    version: str = ""
    boot_id: str = ""
    enrolled_at_ms: int = 0
    agent_id: str = ""
    capabilities: tuple[str, ...] = ()
    unable: Mapping[str, str] = field(default_factory=dict)
    incarnation: int = 0
    restarting: bool = False
    volumes: tuple[HeldVolume, ...] = ()
    trash: tuple[TrashedVolume, ...] = ()
    stale: bool = False
    devices: tuple[str, ...] = ()
    network: NodeNetwork | None = None
    conditions: tuple[NodeCondition, ...] = ()
    memory_reserve_mb: int = 0
    memory_used_percent: int = 0
    downloads: DownloadReport | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatus(Record):
    """The reachability of a node, as determined by the leader.

    The record is written only when the status changes, and `since_ms` is the time of that change. `reliability` is 1.0
    for a node without observed failures and decreases toward 0 with each failure.
    """

    reachability: Reachability
    since_ms: int = 0
    reason: str = ""
    term: int = 0
    reliability: float = 1.0
