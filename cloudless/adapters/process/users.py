"""Unprivileged users of tasks' own: numbers that belong to no account, and to no other task of the node.

A task keeps its number for life: it is the owner of its home directory. Only an agent that is root gives any; the tasks
of others run as the agent. What such a user may do is for the kernel to say, here it is only foreseen.
"""

from __future__ import annotations

import os
import pwd
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from random import SystemRandom

from cloudless.adapters.process.capabilities import own_capabilities
from cloudless.core.model import SecurityContext
from cloudless.errors import Permanent

RANGES = (range(0x7800_0000, 0x7FFF_FFFF), range(61_184, 65_520))
"""The first that this process may use counts. Neither accounts nor containers are given numbers of the first; the
second, systemd's for the same purpose, is for an agent in a container that has only 65,536 users."""
PRIVILEGED_PORTS = range(1, 1_024)
BIND = "NET_BIND_SERVICE"
MAPS = (Path("/proc/self/uid_map"), Path("/proc/self/gid_map"))


def find_user(
    security: SecurityContext,
    task_dir: Path,
    ports: Mapping[str, int],
    find_owner: Callable[[range], int | None] = lambda numbers: None,
) -> SecurityContext:
    """Return as whom the task runs: with a user of its own where it is to have one.

    It may listen on its `ports` below 1024, unless it gives up that capability. `find_owner` returns which of the
    numbers has its data already: the task goes on as that user. Raises Permanent for a name that is unknown here.
    """
    if security.run_as_user_name:
        return replace(security, run_as_user=_find_uid(security.run_as_user_name), run_as_user_name="")
    if security.run_as_user is not None or not security.run_as_non_root or os.geteuid() != 0:
        return security
    numbers = find_range(*(path.read_text(encoding="ascii") for path in MAPS))
    if numbers is None:
        return security  # a user namespace of few users, whose root is nobody outside
    user = find_owner(numbers) or _find_number(task_dir, numbers)
    added, said = security.add_capabilities, {*security.add_capabilities, *security.drop_capabilities}
    if any(port in PRIVILEGED_PORTS for port in ports.values()) and not {BIND, "ALL"} & said:
        added = (*added, *({BIND} & own_capabilities()))
    group = user if security.run_as_group is None else security.run_as_group
    return replace(security, run_as_user=user, run_as_group=group, add_capabilities=added)


def is_unprivileged(security: SecurityContext) -> bool:
    """Return whether a task requests neither a specific user or group nor a capability that is a privilege."""
    names_ids = security.names_user or security.run_as_group is not None
    return bool(security.run_as_non_root) and not names_ids and set(security.add_capabilities) <= {BIND}


def _find_uid(name: str) -> int:
    try:
        return pwd.getpwnam(name).pw_uid
    except KeyError:
        hint = "a process runs as a user of the node: make it there, or give runAsUser a number"
        raise Permanent(f"this node has no user {name}", hint=hint) from None


def find_range(*maps: str) -> range | None:
    """Return the numbers to choose from by the `maps` of users and groups (user_namespaces(7)), None if none."""
    for numbers in RANGES:
        if all(any(_covers(line, numbers) for line in text.splitlines()) for text in maps):
            return numbers
    return None


def find_closed(path: Path, user: int, group: int | None) -> Path | None:
    """Return the topmost directory above `path` that the user may not pass through; None if it gets there."""
    return next((above for above in reversed(path.parents) if not _lets(above, user, group)), None)


def may_run(path: Path, user: int | None, group: int | None) -> bool:
    """Return whether the user seems to be allowed to run a file that root can run."""
    if not user:
        return True
    return all(_lets(way, user, group) and not find_closed(way, user, group) for way in (path, path.resolve()))


def _covers(line: str, numbers: range) -> bool:
    first, _, count = map(int, line.split())
    return first <= numbers[0] and numbers[-1] < first + count


def _find_number(task_dir: Path, numbers: range) -> int:
    owner = (task_dir / "home").stat().st_uid
    if owner in numbers:
        return owner
    taken = frozenset(_owners(task_dir.parent))
    random = SystemRandom()
    while (number := random.choice(numbers)) in taken or is_account(number):
        pass
    return number


def _owners(root: Path) -> Iterator[int]:
    for name in os.listdir(root):
        with suppress(OSError):
            yield (root / name / "home").stat().st_uid


def is_account(number: int) -> bool:
    """Return whether the UID belongs to an account of this node."""
    try:
        pwd.getpwuid(number)
    except KeyError:
        return False
    return True


def _lets(path: Path, user: int, group: int | None) -> bool:
    """Return whether the mode of a file or directory has the x for this user. It knows nothing of access lists."""
    try:
        found = path.stat()
    except OSError:
        return False
    shift = 6 if found.st_uid == user else 3 if found.st_gid == group else 0
    return bool(found.st_mode >> shift & 1)
