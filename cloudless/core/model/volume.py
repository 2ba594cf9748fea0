"""Volumes: directories a task finds under paths of its own, and those of them that outlive tasks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.model.evolving import Evolving


@dataclass(frozen=True, slots=True, kw_only=True)
class Volume(Evolving):
    """A directory that the task sees at `mount_path`.

    With `host_path`, that directory of the node. Without, an empty directory of the task's own: it outlives the
    task's attempts and goes with the task; `size_mb` bounds what it may hold (0: unbounded).

    `persistent`: it outlives the task, and the workload. There is one for each slot, and whoever is in the slot has it;
    `shared`: one for all tasks of the workload.

    On a network drive it is not bound to a node (`core.volumes.drives`): `host_path` below `network_drive`, where the
    nodes mount it, or a volume that the Docker engine's `driver` mounts, with `driver_options`. `volume_name` is what
    the engine calls it; without a driver it has to be there.

    `claim`: a persistent volume is not the workload's but the namespace's of that name, and any workload there may
    mount it. `sub_path`: the task sees only that file or directory. `no_copy`: a new one does not begin with the files
    of the image. `folder` was pushed to the cluster: the task reads it, or a persistent volume is filled from it.
    `folder_digest` is not for manifests to say. `propagation` of a `host_path` is written as Docker does ("": private).
    """

    name: str
    mount_path: str
    host_path: str = ""
    read_only: bool = False
    size_mb: int = 0
    persistent: bool = False
    shared: bool = False
    network_drive: str = ""
    driver: str = ""
    driver_options: Mapping[str, str] = field(default_factory=dict)
    volume_name: str = ""
    claim: str = ""
    sub_path: str = ""
    no_copy: bool = False
    folder: str = ""
    folder_digest: str = ""
    propagation: str = ""

    @property
    def on_drive(self) -> bool:
        """Whether its data are not on the disk of one node."""
        return bool(self.network_drive or self.driver or self.volume_name)

    @property
    def exclusive(self) -> bool:
        """Whether it is persistent, and the next task of a slot gets it only when the last one has ended."""
        return self.persistent and not self.shared and not (self.claim and self.read_only)


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeMove(Evolving):
    """A person's order to have a volume on another node: `id` is that of the directory that is made there.

    Volumes with the same `order` change places together. With a `fault` the order has ended, and the volume is where it
    was; `copied_bytes` is then, as while it stands, how far the copy has come.
    """

    order: str
    node_id: str
    agent_id: str
    id: str
    size_bytes: int = 0
    copied_bytes: int = 0
    ordered_at_ms: int = 0
    fault: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeRecord(Evolving):
    """A persistent volume: which directory it is, and on whose disk.

    `name` says what it belongs to (`core.volumes.names`). `id` is the directory's, and never used again. `agent_id` is
    that of the agent whose data directory holds it: a node that has lost its disk has another. Without a `node_id` a
    person has given the data up: the volume is made anew, under another id, when a task needs it. `created_at_ms` is
    since when it is surely this directory: copies of before are older. `move`: the last order to move it (None: there
    was none since it is this one).

    For image volumes only (`core.volumes.image_volumes`): `database` is the kind of database that the volume contains.
    `replaced_id` is the directory that was left on another node when this one was created empty.
    """

    namespace: str
    name: str
    id: str = ""
    node_id: str = ""
    agent_id: str = ""
    created_at_ms: int = 0
    released_at_ms: int = 0
    move: VolumeMove | None = None
    database: str = ""
    replaced_id: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class HeldVolume(Evolving):
    """A volume's directory that an agent has on its disk, whether or not a record knows it.

    `database` is the kind of database that an image volume contains, or "" for none.
    """

    id: str
    namespace: str
    name: str
    created_at_ms: int = 0
    database: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class TrashedVolume(Evolving):
    """A deleted volume that an agent retains, so that the deletion can be undone. The times are from the node's clock.

    `purge_reason` is set if the agent has purged the data before `expires_at_ms`.
    """

    volume: HeldVolume
    deleted_at_ms: int = 0
    expires_at_ms: int = 0
    purge_reason: str = ""
