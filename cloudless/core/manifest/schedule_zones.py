"""Derive the time zone of a schedule from its workload's `TZ` variable.

The zone is stored with the schedule when the workload is applied, so a stored schedule changes only in a deployment.
"""

from __future__ import annotations

import re
from dataclasses import replace

from cloudless.core.cron import parse_time_zone
from cloudless.core.model import WorkloadSpec
from cloudless.errors import FieldViolation, InvalidSpec, UserError

_LOCAL_TIME = "/etc/localtime"
_PATH_PREFIX = re.compile(r"(.*/zoneinfo/)?(posix/)?")
_UTC = re.compile(r"(Etc/)?(UTC|UCT|GMT|Universal|Zulu)([+-]?0+)?|", re.IGNORECASE)
_FIXED_OFFSET = re.compile(r"(?:[A-Za-z]{3,}|<[\w+-]+>)([+-]?\d{1,2})(?::00)?")
_EUROPEAN_RULE, _AMERICAN_RULE = "M3.5.0,M10.5.0", "M3.2.0,M11.1.0"
_POSIX_ZONES = {
    "GMT0BST": ("Europe/London", _EUROPEAN_RULE),
    "WET0WEST": ("Europe/Lisbon", _EUROPEAN_RULE),
    "CET-1CEST": ("Europe/Brussels", _EUROPEAN_RULE),
    "EET-2EEST": ("Europe/Athens", _EUROPEAN_RULE),
    "EST5EDT": ("America/New_York", _AMERICAN_RULE),
    "CST6CDT": ("America/Chicago", _AMERICAN_RULE),
    "MST7MDT": ("America/Denver", _AMERICAN_RULE),
    "PST8PDT": ("America/Los_Angeles", _AMERICAN_RULE),
    "IST-5:30": ("Asia/Kolkata", ""),
}
"""The IANA zone for each common POSIX value, and the days on which its daylight saving time starts and ends."""


def complete_time_zone(spec: WorkloadSpec, existing: WorkloadSpec | None) -> WorkloadSpec:
    """Set a schedule's missing time zone from the workload's `TZ`. Raises InvalidSpec if that zone is unknown.

    A deployed schedule keeps its zone as long as its unknown `TZ` does not change.
    """
    if spec.schedule is None or spec.schedule.time_zone:
        return spec
    zone = find_time_zone(spec)
    if zone is None and existing is not None and existing.schedule and existing.env.get("TZ") == spec.env.get("TZ"):
        zone = existing.schedule.time_zone
    if zone is None:
        message = (
            "the schedule follows the variable TZ, whose value is not a known time zone; set TZ or `timeZone` to an "
            "IANA name such as Europe/Berlin or UTC"
        )
        raise InvalidSpec([FieldViolation("spec.schedule.timeZone", message)])
    return replace(spec, schedule=replace(spec.schedule, time_zone=zone))


def follow_time_zone(spec: WorkloadSpec, existing: WorkloadSpec) -> WorkloadSpec:
    """Move a schedule to the new zone if an edit changes the `TZ` that it has followed. Raises InvalidSpec."""
    if spec.schedule is None or spec.env.get("TZ") == existing.env.get("TZ"):
        return spec
    if spec.schedule.time_zone != find_time_zone(existing):
        return spec
    return complete_time_zone(replace(spec, schedule=replace(spec.schedule, time_zone="")), existing)


def find_time_zone(spec: WorkloadSpec) -> str | None:
    """Return the IANA name of the zone in a workload's `TZ`. Return "" for UTC, and None if the zone is unknown."""
    value = spec.env.get("TZ", "").strip().removeprefix(":")
    if value == _LOCAL_TIME:  # Images use UTC unless this file is mounted.
        mounted = [volume.mount_path for volume in spec.volumes] + [file.path for file in spec.files]
        return None if _LOCAL_TIME in mounted else ""
    name = _PATH_PREFIX.sub("", value, count=1)
    if _UTC.fullmatch(name):
        return ""
    name = _convert_posix_zone(name) or name
    try:
        parse_time_zone(name)
    except UserError:
        return None
    return name


def describe_shift(before: WorkloadSpec, after: WorkloadSpec) -> tuple[str, ...]:
    """Return a warning if a deployed schedule moves to another time zone."""
    if before.schedule is None or after.schedule is None:
        return ()
    old, new = before.schedule.time_zone or "UTC", after.schedule.time_zone or "UTC"
    if old == new:
        return ()
    return (
        f"spec.schedule: the schedule `{after.schedule.cron}` moves from {old} to {new}; to keep its times, set "
        f"`timeZone: {old}`",
    )


def _convert_posix_zone(value: str) -> str:
    """Return the IANA name for a value such as `JST-9` or `CET-1CEST,M3.5.0,M10.5.0/3`, or ""."""
    if match := _FIXED_OFFSET.fullmatch(value):
        return f"Etc/GMT{int(match[1]):+}"  # Both notations count the hours west of Greenwich.
    offsets, _, rule = value.partition(",")
    zone, days = _POSIX_ZONES.get(offsets, ("", ""))
    return zone if re.sub(r"/[\d:]+", "", rule) in ("", days) else ""
