"""Size limits for secrets and configuration files."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.keys import Kind


@dataclass(frozen=True, slots=True)
class Limits:
    """The size limits for secrets or for configuration files.

    `kept_bytes_max` limits the total size of all retained versions, because they are stored in a single etcd value.
    """

    value_bytes_max: int
    kept_bytes_max: int


LIMITS = {
    Kind.SECRET: Limits(64 * 1024, 512 * 1024),
    Kind.CONFIG: Limits(256 * 1024, 768 * 1024),
}
