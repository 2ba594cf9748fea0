"""Which versions of MySQL, MariaDB and MongoDB can use the data of another version."""

from __future__ import annotations

import re
from typing import NamedTuple

from cloudless.core.artifacts.image_layout import ImageLayout, parse_series

MYSQL, MARIADB, MONGODB = ENGINES = "MySQL", "MariaDB", "MongoDB"
_REQUIRED_STEPS = {
    MYSQL: ("5.6", "5.7", "8.0", "8.4", "9.7"),
    MONGODB: ("3.2", "3.4", "3.6", "4.0", "4.2", "4.4", *(f"{major}.0" for major in range(5, 30))),
    MARIADB: (),
}
"""The series that an upgrade must not skip."""
_TAGGED_IMAGE = re.compile(r"(?:(?:docker\.io/)?library/|docker\.io/)?(mysql|mariadb|mongo):([^@]+)(?:@.*)?")
_IMAGE_ENGINES = {"mysql": MYSQL, "mariadb": MARIADB, "mongo": MONGODB}


class EngineVersion(NamedTuple):
    engine: str
    series: str

    def __str__(self) -> str:
        return f"{self.engine} {self.series}"


class Transition(NamedTuple):
    """`effect` completes the sentence "the new version …". `opens_data` means that the engine supports the step."""

    effect: str
    remedy: str
    opens_data: bool = False


def identify_engine(reference: str, layout: ImageLayout | None) -> EngineVersion | None:
    """Without a layout, only the tag of an official image counts, and only if it has two numbers."""
    if layout is not None:
        series = parse_series(layout.engine_series)
        return EngineVersion(layout.engine, series) if layout.engine in ENGINES and series else None
    match = _TAGGED_IMAGE.fullmatch(reference)
    series = parse_series(match[2]) if match else ""
    return EngineVersion(_IMAGE_ENGINES[match[1]], series) if match and series else None


def check_transition(old: EngineVersion, new: EngineVersion, volume: str) -> Transition | None:
    """Return None if `new` can replace `old` and be rolled back. `volume` is "" for other storage."""
    if old == new:
        return None
    backup = f"run `cloudless backup run {volume} --wait`" if volume else "back up the data"
    if old.engine != new.engine:
        if (old.engine, new.engine) == (MYSQL, MARIADB) and _to_numbers(old.series) < (8, 0):
            return _describe_step(old, new, backup)
        return Transition("cannot open", f"use an image of {old}, or dump the data and load it into a new volume")
    if _to_numbers(new.series) < _to_numbers(old.series):
        return _describe_downgrade(old, new)
    if skipped := _find_step_between(old, new):
        return Transition("cannot open", f"{backup}, and upgrade to {new.engine} {skipped} first")
    return _describe_step(old, new, backup)


def _describe_step(old: EngineVersion, new: EngineVersion, backup: str) -> Transition:
    if new.engine == MONGODB:
        effect = f"needs the feature compatibility version {old.series} to open"
        remedy = f"first {backup}, and run `setFeatureCompatibilityVersion` with that version in {old}"
        return Transition(effect, remedy, opens_data=True)
    remedy = f"first {backup}, because only a restore can return to {old}"
    if new.engine == MARIADB:
        remedy += ", and set MARIADB_AUTO_UPGRADE=1"
    return Transition("irreversibly upgrades", remedy, opens_data=True)


def _describe_downgrade(old: EngineVersion, new: EngineVersion) -> Transition:
    if new.engine == MONGODB and not _find_step_between(new, old):
        effect = f"needs the feature compatibility version {new.series} to open"
        return Transition(effect, f"check `featureCompatibilityVersion` in {old} first", opens_data=True)
    steps = f"stop the service, restore a backup of the files that {new} has written, and then repeat this command"
    return Transition("does not support", f"use an image of {old}, or {steps}")


def _find_step_between(lower: EngineVersion, higher: EngineVersion) -> str:
    bounds = _to_numbers(lower.series), _to_numbers(higher.series)
    return next((step for step in _REQUIRED_STEPS[lower.engine] if bounds[0] < _to_numbers(step) < bounds[1]), "")


def _to_numbers(series: str) -> tuple[int, ...]:
    return tuple(map(int, series.split(".")))
