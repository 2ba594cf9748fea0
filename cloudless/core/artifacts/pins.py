"""The versions of images and folders that a specification names. Agents load this, and nothing of the planners."""

from __future__ import annotations

from typing import NamedTuple

from cloudless.core.artifacts.names import normalise_image
from cloudless.core.model import ArtifactKind, TaskSpec, WorkloadSpec


class Pin(NamedTuple):
    """A version that a specification names."""

    kind: ArtifactKind
    name: str
    digest: str


def list_pins(spec: TaskSpec | WorkloadSpec) -> tuple[Pin, ...]:
    image = (Pin(ArtifactKind.IMAGE, normalise_image(spec.image), spec.image_digest),) if spec.image_digest else ()
    folders = (Pin(ArtifactKind.FOLDER, one.folder, one.folder_digest) for one in spec.volumes if one.folder_digest)
    return (*image, *folders)
