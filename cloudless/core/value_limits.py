"""How large secrets and configuration files may be. Apart from `secrets`, so that a command loads no model."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.keys import Kind


@dataclass(frozen=True, slots=True)
class Limits:
    """Coordinators and agents of before `level` do not know them. All kept versions are one value in the store."""

    level: str
    value_bytes_max: int
    kept_bytes_max: int


LIMITS = {
    Kind.SECRET: Limits("0.2", 64 * 1024, 512 * 1024),
    Kind.CONFIG: Limits("0.3", 256 * 1024, 768 * 1024),
}
