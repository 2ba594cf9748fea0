"""Records of the images and folders that users upload to the cluster, including their versions and the nodes that store
each version.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.model.unknown_fields import Evolving, Record


class ArtifactKind(Enum):
    IMAGE = "image"
    FOLDER = "folder"


@dataclass(frozen=True, slots=True, kw_only=True)
class ArtifactHolder(Evolving):
    """A node that stores a complete copy of an artifact version.

    `agent_id` identifies the node's disk. If the node's agent ID changes, the node no longer has the copy.
    """

    node_id: str
    agent_id: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ArtifactVersion(Evolving):
    """One version of a pushed image or folder.

    `digest` is the SHA-256 hash of the version's index. `image_id` is the ID of the image in the Docker engine that it
    was pushed from. A `pending` version awaits its release, and is the last version only if all versions are pending.
    """

    digest: str
    size_bytes: int = 0
    files: int = 0
    pushed_at_ms: int = 0
    pushed_by: str = ""
    image_id: str = ""
    holders: tuple[ArtifactHolder, ...] = ()
    built: bool = False
    pending: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ArtifactRecord(Record):
    """A pushed image or folder and its versions, ordered from oldest to newest.

    Users add versions, agents report which versions they store, and the leader removes old versions.
    """

    namespace: str
    kind: ArtifactKind
    name: str
    versions: tuple[ArtifactVersion, ...] = ()
    volume_ids: tuple[str, ...] = ()
