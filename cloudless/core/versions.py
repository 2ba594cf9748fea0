"""Version compatibility and feature levels for clusters that run several versions of cloudless.

A cluster has a *feature level*, which is a minor version such as "1.4". If version 1.5 adds to stored values or to the
meaning of a field, the addition is used only at level 1.5 or higher. The initial level is the minor version of the
first leader. Once every member runs a newer minor version, an operator raises the level with `cloudless cluster upgrade
--finish`. Until then, each member can be downgraded. The level is never lowered. The leader does not raise it
automatically, because doing so prevents downgrades.

If a feature is used before its level is reached, older coordinators temporarily lack the feature. No data is lost,
because unknown fields are preserved (`core.model.unknown_fields`). However, unknown enum values are not preserved, and
records of an unknown kind or format are ignored. Only the feature level protects these.

Invariant: no coordinator is older than the feature level. Any newer coordinator can open the data, and writes only what
the level allows. The invariant is checked when a coordinator joins, when it starts, and when the level is raised while
it runs.

A running cluster is never below `OLDEST_SUPPORTED_LEVEL`, so the code needs no gate for that level or an older one.
Stored data of any level opens: a coordinator or a restore first raises it to that level. Clients and installers refuse
to change a cluster that still runs at an older level.

Versions are compared by their major, minor and patch numbers. Any suffix is ignored.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

OLDEST_SUPPORTED_LEVEL = "0.14"
"""The level of the latest release. Only coordinators, agents and clients from that release on run beside this one."""
UPGRADE_ROUTE = (
    f"first upgrade all hosts to {OLDEST_SUPPORTED_LEVEL} with that version's `cloudless upgrade --finish`, and then "
    "upgrade to this version; see docs/guides/upgrade.md"
)

_VERSION = re.compile(r"v?(\d+)\.(\d+)\.(\d+)")
_LEVEL = re.compile(r"(\d+)\.(\d+)")

Level = tuple[int, int]


def parse_version(text: str) -> tuple[int, int, int] | None:
    """Return (major, minor, patch), or None if `text` does not start with a version."""
    match = _VERSION.match(text.strip())
    return (int(match[1]), int(match[2]), int(match[3])) if match else None


@functools.lru_cache(maxsize=64)  # called several times for each workload that is written or mapped
def parse_level(text: str) -> Level | None:
    """Parse a feature level into (major, minor), or return None if `text` is not a valid level.

    The level is "" in a cluster that has no cluster record yet.
    """
    match = _LEVEL.fullmatch(text)
    return (int(match[1]), int(match[2])) if match else None


def format_level(level: Level) -> str:
    return f"{level[0]}.{level[1]}"


def level_of(version: str) -> str:
    """Return the feature level of a version, such as "1.4" for "1.4.2", or "" if the version is invalid."""
    parsed = parse_version(version)
    return format_level(parsed[:2]) if parsed else ""


def has_reached(level: str, required: str) -> bool:
    """Return whether a cluster feature level, such as "1.5", is at least the required level."""
    current, minimum = parse_level(level), parse_level(required)
    return bool(current and minimum and current >= minimum)


def is_unsupported(level: str) -> bool:
    """Return whether a level is older than `OLDEST_SUPPORTED_LEVEL`. An unknown level is not."""
    return parse_level(level) is not None and not has_reached(level, OLDEST_SUPPORTED_LEVEL)


def describe_unsupported_level(level: str) -> str:
    return f"the cluster is at feature level {level}, but this version of cloudless requires {OLDEST_SUPPORTED_LEVEL}"


def describe_unsupported_agents(agents: Mapping[str, str]) -> list[str]:
    """Describe each agent that is too old for this version. `agents` maps node IDs to versions."""
    return [
        f"the agent on node {node_id} runs version {version}, which is older than {OLDEST_SUPPORTED_LEVEL}"
        for node_id, version in sorted(agents.items())
        if is_unsupported(level_of(version))
    ]


def list_rolling_upgrade_blockers(
    target: str, level: str, coordinators: Iterable[str], agents: Mapping[str, str]
) -> list[str]:
    """Return the reasons why a running cluster must follow `UPGRADE_ROUTE` to reach the version `target`.

    `coordinators` lists their versions. Once one of them is past the oldest supported level, the older CLI can no
    longer upgrade the cluster, so old agents are upgraded directly.
    """
    if not is_past_oldest_level(target):
        return []
    if is_unsupported(level):
        return [describe_unsupported_level(level)]
    return [] if any(map(is_past_oldest_level, coordinators)) else describe_unsupported_agents(agents)


def is_past_oldest_level(version: str) -> bool:
    level = level_of(version)
    return has_reached(level, OLDEST_SUPPORTED_LEVEL) and level != OLDEST_SUPPORTED_LEVEL


@dataclass(frozen=True, slots=True)
class VersionConflict:
    """The reason why a version cannot run in a cluster, and a hint on how to fix the problem."""

    reason: str
    hint: str


def find_version_conflict(version: str, level: str) -> VersionConflict | None:
    """Check whether a coordinator is too old for the cluster's feature level. Return the reason if it is, and None
    otherwise.

    The result is also None if the version is unknown or the cluster has no feature level.
    """
    parsed_version, parsed_level = parse_version(version), parse_level(level)
    if parsed_version is None or parsed_level is None or parsed_version[:2] >= parsed_level:
        return None
    return VersionConflict(
        f"cloudless version {version} is too old for this cluster, which is at feature level {level}",
        f"use cloudless {level} or newer. To downgrade, you must restore a state backup taken before the upgrade to "
        f"{level}",
    )


@dataclass(frozen=True, slots=True)
class UpgradeDecision:
    """The result of a request to finish an upgrade.

    `refusals` lists the reasons why the upgrade cannot be finished. If it is empty, `level` is the new feature level.
    """

    level: str
    refusals: tuple[str, ...] = ()


def decide_upgrade_finish(level: str, versions: Mapping[str, str]) -> UpgradeDecision:
    """Determine the cluster's new feature level, which is the version whose features may be used after an upgrade
    finishes. The new level is the lowest minor version that any member runs.

    `versions` maps each member to its version, or to "" if the version is unknown. The result is never lower than the
    current level.
    """
    refusals = tuple(_find_upgrade_blockers(level, versions))
    member_levels = [parsed[:2] for version in versions.values() if (parsed := parse_version(version))]
    if refusals or not member_levels:
        return UpgradeDecision(level, refusals or ("the cluster has no known members",))
    return UpgradeDecision(format_level(max(min(member_levels), parse_level(level) or min(member_levels))))


def _find_upgrade_blockers(level: str, versions: Mapping[str, str]) -> Iterator[str]:
    newest = max((parsed[:2] for version in versions.values() if (parsed := parse_version(version))), default=None)
    for member, version in sorted(versions.items()):
        parsed = parse_version(version)
        if parsed is None:
            yield (
                f"cannot determine the version of {member}: it is not running; start it or remove it from the cluster"
            )
        elif parsed[:2] != newest:
            yield f"{member} still runs {version}"
