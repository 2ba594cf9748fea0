"""Validate etcd upgrades and downgrades according to etcd's official guides.

- Within a minor version, any release can replace any other.
- An upgrade must go one minor version at a time, starting from at least the patch release that the guide requires.
- A downgrade must go one minor version at a time, and only while a member still runs the older version.

Once all members run the newer minor version, etcd itself rejects the older version without changing any data. Since
3.6, it accepts the older version again after `etcdctl downgrade enable`. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from cloudless.errors import EtcdRefused
from cloudless.etcd.version_policy import Version


@dataclass(frozen=True, slots=True)
class _UpgradeRule:
    """The prerequisite for upgrading to a minor version of etcd.

    `minimum_version` is the oldest version that can be upgraded to `minor`. `risk` describes what can happen when an
    older version is upgraded.
    """

    minor: int
    minimum_version: Version
    risk: str


_UPGRADE_RULES = (
    _UpgradeRule(5, Version(3, 4, 0), ""),
    _UpgradeRule(
        6,
        Version(3, 5, 32),
        "members that were promoted or removed under an older version can prevent etcd 3.6 from starting",
    ),
    _UpgradeRule(7, Version(3, 6, 11), "older versions may be incompatible with etcd 3.7"),
)


def find_incompatibility(before: Version, after: Version) -> str:
    """Return the reason why etcd cannot switch from version `before` to `after`, or "" if it can."""
    if before.major != after.major:
        return f"{before} and {after} are different major versions"
    minor_delta = after.minor - before.minor
    if abs(minor_delta) > 1:
        intermediate_minor = before.minor + (1 if minor_delta > 0 else -1)
        return (
            f"switch to {before.major}.{intermediate_minor} first, because etcd can change only one minor version at a "
            "time"
        )
    step = next((step for step in _UPGRADE_RULES if minor_delta == 1 and step.minor == after.minor), None)
    if step is not None and before < step.minimum_version:
        return (
            f"first upgrade every member to {step.minimum_version} or a later {before.major}.{before.minor} release, "
            f"because {step.risk}"
        )
    return ""


def is_minor_downgrade(before: Version, after: Version) -> bool:
    """Return whether `after` has an older minor version than `before`."""
    return (after.major, after.minor) < (before.major, before.minor)


def check_version_change(version: Version, last_run: Version | None) -> None:
    """Raise EtcdRefused if an etcd version is incompatible with the data directory.

    `last_run` is the version that last used the directory.

    `last_run` is None if etcd has never used the data directory.
    """
    incompatibility = find_incompatibility(last_run, version) if last_run is not None else ""
    if incompatibility:
        raise EtcdRefused(
            f"etcd {version} cannot use this data directory, which was last used by etcd {last_run}: {incompatibility}",
            hint="run `cloudless etcd fetch` to download a compatible version, or set CLOUDLESS_ETCD_BIN to "
            f"etcd {last_run} or a later {last_run.major}.{last_run.minor} release"
            if last_run is not None
            else "",
        )


def check_snapshot(version: Version, written_by: Version) -> None:
    """Raise EtcdRefused if a snapshot was written by a newer minor version of etcd than `version`."""
    if is_minor_downgrade(written_by, version):
        raise EtcdRefused(
            f"etcd {version} cannot read data that was written by etcd {written_by}",
            hint=f"set CLOUDLESS_ETCD_BIN to etcd {written_by.major}.{written_by.minor} or newer",
        )


def find_join_incompatibility(joiner: Version, members: Iterable[Version]) -> str:
    """Return the reason why an etcd version is too old to join the cluster, or "".

    An etcd cluster uses the protocol of the oldest minor version among its members. A member with an even older minor
    version does not support that protocol.
    """
    member_versions = sorted(members)
    if member_versions and is_minor_downgrade(member_versions[0], joiner):
        return f"the existing members run etcd {member_versions[0]}, and etcd {joiner} is too old to join them"
    return next(
        (incompatibility for other in member_versions if (incompatibility := find_incompatibility(other, joiner))), ""
    )
