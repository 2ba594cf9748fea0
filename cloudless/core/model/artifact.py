"""What is recorded of an image or a folder that was pushed: its versions, and which nodes hold each."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.model.evolving import Evolving


class ArtifactKind(Enum):
    IMAGE = "image"
    FOLDER = "folder"


@dataclass(frozen=True, slots=True, kw_only=True)
class ArtifactHolder(Evolving):
    """A node with a whole copy. `agent_id` names its disk: with another one the node has it no more."""

    node_id: str
    agent_id: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ArtifactVersion(Evolving):
    """One content. `digest` is the SHA-256 of its index; `image_id` what the engine it came from calls an image."""

    digest: str
    size_bytes: int = 0
    files: int = 0
    pushed_at_ms: int = 0
    pushed_by: str = ""
    image_id: str = ""
    holders: tuple[ArtifactHolder, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ArtifactRecord(Evolving):
    """The newest version is the last. People add versions, agents say what they hold, the leader drops what is old."""

    namespace: str
    kind: ArtifactKind
    name: str
    versions: tuple[ArtifactVersion, ...] = ()
