"""The settings of an image that determine where a database stores its data, and in which format."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from cloudless.core.model.unknown_fields import Evolving
from cloudless.core.tasks.image_volume_paths import normalize_paths

GLIBC, MUSL = "glibc", "musl"
_MAJOR_VERSION = re.compile(r"[0-9]{1,3}(\.[0-9])?")
_PROGRAMS_PATH = re.compile(r"(?:^|:)/usr/lib/postgresql/([0-9.]+)/bin(?::|$)")
_SYSTEM_RELEASE = re.compile(r"pgdg(?:([0-9]{2}|[89])0\b|([0-9.]{1,5}))")
"""Matches the suffix of a package from postgresql.org. Older packages write Debian 12 as 120."""
_SERIES = re.compile(r"(?:[0-9]+:)?([0-9]{1,3}\.[0-9]{1,3})\b")
_SERIES_VARIABLES = {"MARIADB_VERSION": "MariaDB", "MYSQL_VERSION": "MySQL", "MONGO_MAJOR": "MongoDB"}
_BITNAMI_ENGINES = {"mariadb": "MariaDB", "mysql": "MySQL", "mongodb": "MongoDB"}
_BITNAMI_DATA = "/bitnami/postgresql/data"


@dataclass(frozen=True, slots=True)
class ImageLayout(Evolving):
    """Facts that are derived from an image's variables. The variables themselves could contain secrets.

    `upgrades_data` is true if the image sets `PGTARGET`, the version to which it converts older data when it starts.
    `c_library` and `system_release` determine how PostgreSQL sorts text. `engine` is MySQL, MariaDB or MongoDB, and
    `engine_series` its version without the patch level. An unknown fact is "".
    """

    pg_major: str = ""
    pg_data: str = ""
    upgrades_data: bool = False
    volume_paths: tuple[str, ...] = ()
    c_library: str = ""
    system_release: str = ""
    engine: str = ""
    engine_series: str = ""


def parse_image_layout(config: Mapping[str, Any] | None) -> ImageLayout:
    """Read the `config` object of an OCI image, which `docker image inspect` returns as `Config`."""
    config = config or {}
    assignments = (entry.partition("=") for entry in config.get("Env") or ())
    variables = {name: value for name, _, value in assignments}
    release = _SYSTEM_RELEASE.search(variables.get("PG_VERSION", ""))
    engine, series = _read_engine(variables)
    return ImageLayout(
        pg_major=_read_pg_major(variables),
        pg_data=variables.get("PGDATA", _BITNAMI_DATA if _is_bitnami_postgresql(variables) else ""),
        upgrades_data=bool(variables.get("PGTARGET")),
        volume_paths=tuple(normalize_paths(config.get("Volumes") or ())),
        c_library=_read_c_library(variables),
        system_release=release[1] or release[2] if release else "",
        engine=engine,
        engine_series=series,
    )


def _is_bitnami_postgresql(variables: Mapping[str, str]) -> bool:
    return variables.get("BITNAMI_APP_NAME") == "postgresql"


def _read_pg_major(variables: Mapping[str, str]) -> str:
    if major := parse_major_version(variables.get("PG_MAJOR", "")):
        return major
    if _is_bitnami_postgresql(variables):
        numbers = variables.get("APP_VERSION", "").split(".")
        return parse_major_version(".".join(numbers[:2]) if numbers[0] == "9" else numbers[0])
    path = _PROGRAMS_PATH.search(variables.get("PATH", ""))
    return parse_major_version(path[1]) if path else ""


def _read_c_library(variables: Mapping[str, str]) -> str:
    """Of the official images, only those for Alpine are built from the source, whose checksum they name."""
    has_debian_package = "pgdg" in variables.get("PG_VERSION", "") or _PROGRAMS_PATH.search(variables.get("PATH", ""))
    if has_debian_package or _is_bitnami_postgresql(variables):
        return GLIBC
    return MUSL if "PG_SHA256" in variables else ""


def _read_engine(variables: Mapping[str, str]) -> tuple[str, str]:
    versions = [(engine, variables.get(name, "")) for name, engine in _SERIES_VARIABLES.items()]
    if engine := _BITNAMI_ENGINES.get(variables.get("BITNAMI_APP_NAME", "")):
        versions.append((engine, variables.get("APP_VERSION", "")))
    return next(((engine, series) for engine, text in versions if (series := parse_series(text))), ("", ""))


def parse_series(version: str) -> str:
    """Return the first two numbers of a version such as `1:11.4.2+maria`, or ""."""
    match = _SERIES.match(version)
    return match[1] if match else ""


def parse_major_version(text: str) -> str:
    """Return a major version of PostgreSQL, such as 9.6 or 17, or "" for any other text."""
    version = text.strip()
    return version if _MAJOR_VERSION.fullmatch(version) else ""
