"""Size limits for secrets and configuration files."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core import feature_gates
from cloudless.core.keys import Kind


@dataclass(frozen=True, slots=True)
class Limits:
    """The size limits and the required feature level for secrets or for configuration files.

    Coordinators and agents that are older than `level` do not support this record kind. `kept_bytes_max` limits the
    total size of all retained versions, because they are stored in a single etcd value.
    """

    level: str
    value_bytes_max: int
    kept_bytes_max: int


LIMITS = {
    Kind.SECRET: Limits(feature_gates.SECRETS, 64 * 1024, 512 * 1024),
    Kind.CONFIG: Limits(feature_gates.CONFIGS, 256 * 1024, 768 * 1024),
}
