"""The sizes that an agent measures on its node."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

UNKNOWN_SIZE = -1
SURVEY_TIMEOUT_S = 120.0


class Usage(StrEnum):
    """The values appear in the API."""

    VOLUME = "volume"
    SNAPSHOTS = "snapshots"
    RESTORE_POINTS = "restore-points"
    POOL_SPACE = "pool-free-space"
    PUSHED = "pushed-images"
    STORED_BACKUPS = "stored-backups"
    WAL = "write-ahead-log"
    LOGS = "logs"
    CONTAINER = "container-files"
    DOCKER_VOLUMES = "docker-volumes"
    DOCKER_IMAGES = "docker-images"
    OTHER = "other-files"


class Measurement(NamedTuple):
    kind: str
    subject: str
    size_bytes: int


def merge_measurements(measurements: Iterable[Measurement]) -> list[Measurement]:
    """Add up the sizes of each subject, such as the containers of a workload. An unknown size stays separate."""
    sizes_bytes: Counter[tuple[str, str]] = Counter()
    unknown = set()
    for measurement in measurements:
        if measurement.size_bytes == UNKNOWN_SIZE:
            unknown.add(measurement)
        else:
            sizes_bytes[measurement.kind, measurement.subject] += measurement.size_bytes
    return [Measurement(*key, size_bytes) for key, size_bytes in sizes_bytes.items()] + sorted(unknown)
