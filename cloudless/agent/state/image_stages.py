"""Track how long the node keeps the stages of images that are being pushed. A stage has no record in the cluster."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from cloudless.agent.state.artifact_files import ArtifactRef
from cloudless.core.artifacts.index_encoding import Blob

STAGE_RETENTION_S = 900.0
"""The last stage must last until the push has ended and its tasks have started."""


class _Stage(NamedTuple):
    layers: frozenset[Blob]
    needed_until_s: float


class ImageStages:
    """All times are wall clock times."""

    def __init__(self) -> None:
        self._stages: dict[ArtifactRef, _Stage] = {}

    def add(self, ref: ArtifactRef, layers: Collection[Blob], now_s: float) -> None:
        self._stages[ref] = _Stage(frozenset(layers), now_s + STAGE_RETENTION_S)

    def supersede(self, namespace: str, blobs: Collection[Blob], now_s: float) -> None:
        """End the retention of the stages whose layers are all part of a new artifact."""
        for ref, stage in self._stages.items():
            if ref.namespace == namespace and stage.layers.issubset(blobs):
                self._stages[ref] = stage._replace(needed_until_s=min(stage.needed_until_s, now_s))

    def retain(self, needed_at_s: float, recorded: Collection[ArtifactRef]) -> Collection[ArtifactRef]:
        """Return the stages that were still needed at the given time and have no record, and forget the others."""
        self._stages = {
            ref: stage
            for ref, stage in self._stages.items()
            if stage.needed_until_s > needed_at_s and ref not in recorded
        }
        return self._stages.keys()

    def clear(self) -> None:
        self._stages.clear()
