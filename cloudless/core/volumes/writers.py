"""Which mounts write to the same part of a claim, and the task message that reports a blocked second server."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cloudless.core.model import Volume

_BLOCKED = re.compile(r"not started: volume (\S+) contains .+? data that slot (\d+) of workload (\S+) uses")


class Overlap(NamedTuple):
    """`mount` and another task's mount both write to `path`, which is relative to the root of the claim."""

    mount: Volume
    path: str


class Holder(NamedTuple):
    """The replica whose database server uses a claim."""

    claim: str
    workload: str
    slot: int


def list_writable_claims(volumes: Iterable[Volume]) -> list[Volume]:
    """Return the mounts that write to a claim."""
    return [volume for volume in volumes if volume.claim and not volume.read_only]


def find_overlaps(volumes: Iterable[Volume], others: Iterable[Volume]) -> Iterator[Overlap]:
    """Yield where `volumes` write to a claim without `shared: true` and `others` write too."""
    writable = list_writable_claims(others)
    for mount in list_writable_claims(volumes):
        for other in writable:
            outer, inner = sorted((mount.sub_path, other.sub_path), key=len)
            is_nested = not outer or f"{inner}/".startswith(f"{outer}/")
            if mount.claim == other.claim and is_nested and not mount.shared:
                yield Overlap(mount, inner)


def describe_block(holder: Holder, kind: str) -> str:
    """Return the message of a task that is blocked. Coordinators parse it with `parse_block`: keep its beginning."""
    return (
        f"not started: volume {holder.claim} contains {kind} data that slot {holder.slot} of workload "
        f"{holder.workload} uses, and a second server would corrupt it. This task starts after that server has "
        "ended. Scale down or delete the extra server, or set `shared: true` on the mount if both can safely run"
    )


def parse_block(message: str) -> Holder | None:
    """Return the holder that a task message from `describe_block` names, or None for any other message."""
    found = _BLOCKED.match(message)
    return Holder(found[1], found[3], int(found[2])) if found else None
