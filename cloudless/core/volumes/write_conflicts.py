"""Detect mounts that write to the same directory of a volume claim.

This module also formats the message for a blocked database server.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cloudless.core.model import TaskObserved, Volume
from cloudless.core.reason_codes import Reason, ReasonCode

NOT_STARTED = "not started: "
_HOLDER = re.compile(r"([^/]+)/([0-9]{1,9})/([^/]+)")


class Overlap(NamedTuple):
    """A path in a claim that both `mount` and another task's mount write to.

    `path` is relative to the root of the claim.
    """

    mount: Volume
    path: str


class Holder(NamedTuple):
    """The replica whose database server uses a claim."""

    claim: str
    workload: str
    slot: int


def list_writable_claims(volumes: Iterable[Volume]) -> list[Volume]:
    """Return the writable mounts of volume claims."""
    return [volume for volume in volumes if volume.claim and not volume.read_only]


def find_overlaps(volumes: Iterable[Volume], others: Iterable[Volume]) -> Iterator[Overlap]:
    """Yield the paths in a volume claim that two sets of mounts can both write to.

    Mounts in `volumes` that have `shared: true` are skipped.
    """
    writable = list_writable_claims(others)
    for mount in list_writable_claims(volumes):
        for other in writable:
            outer, inner = sorted((mount.sub_path, other.sub_path), key=len)
            is_nested = not outer or f"{inner}/".startswith(f"{outer}/")
            if mount.claim == other.claim and is_nested and not mount.shared:
                yield Overlap(mount, inner)


def describe_block(holder: Holder, kind: str) -> Reason:
    """Return the status message for a task that cannot start because another database server uses its data."""
    return Reason(
        f"{NOT_STARTED}volume {holder.claim} contains {kind} data that slot {holder.slot} of service "
        f"{holder.workload} uses, and a second server would corrupt it. This container starts when the first server "
        "exits. Scale down or delete the extra server. If concurrent access is safe, set `shared: true` on the mount",
        ReasonCode.DATABASE_IN_USE.with_subject(holder.claim, holder.slot, holder.workload),
    )


def find_holder(report: TaskObserved | None) -> Holder | None:
    """Return the replica whose database server prevents a task from starting, or None."""
    subject = ReasonCode.DATABASE_IN_USE.find_subject(report.reason_code) if report else None
    match = _HOLDER.fullmatch(subject) if subject else None
    return Holder(match[1], match[3], int(match[2])) if match else None
