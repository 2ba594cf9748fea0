"""The settings of an image that determine where a database stores its data, and in which format."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from cloudless.core.model.unknown_fields import Evolving
from cloudless.core.tasks.image_volume_paths import normalize_paths

_MAJOR_VERSION = re.compile(r"[0-9]{1,3}(\.[0-9])?")


@dataclass(frozen=True, slots=True)
class ImageLayout(Evolving):
    """`pg_major` and `pg_data` are the image's `PG_MAJOR` and `PGDATA`. Other variables could contain secrets.

    `upgrades_data` is true if the image sets `PGTARGET`, the version to which it converts older data when it starts.
    """

    pg_major: str = ""
    pg_data: str = ""
    upgrades_data: bool = False
    volume_paths: tuple[str, ...] = ()


def parse_image_layout(config: Mapping[str, Any] | None) -> ImageLayout:
    """Read the `config` object of an OCI image, which `docker image inspect` returns as `Config`."""
    config = config or {}
    assignments = (entry.partition("=") for entry in config.get("Env") or ())
    variables = {name: value for name, _, value in assignments}
    return ImageLayout(
        pg_major=parse_major_version(variables.get("PG_MAJOR", "")),
        pg_data=variables.get("PGDATA", ""),
        upgrades_data=bool(variables.get("PGTARGET")),
        volume_paths=tuple(normalize_paths(config.get("Volumes") or ())),
    )


def parse_major_version(text: str) -> str:
    """Return a major version of PostgreSQL, such as 9.6 or 17, or "" for any other text."""
    version = text.strip()
    return version if _MAJOR_VERSION.fullmatch(version) else ""
