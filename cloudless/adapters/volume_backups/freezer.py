"""Freeze and thaw cgroups of version 1 or 2.

Containers are frozen through their cgroups too, because `docker pause` marks a container as unhealthy, and because
thawing must not depend on the Docker engine.
"""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path

CGROUP_ROOT = Path("/sys/fs/cgroup")
POLL_S = 0.001
V1_RETRY_S = 0.25
_V1_STATE, _V2_STATE = "freezer.state", "cgroup.freeze"


def find_container_cgroup(pid: int, container_id: str) -> Path | None:
    """Return the cgroup that freezes a container, or None if the container's process is not visible.

    The path must contain the container's ID, because `pid` is an unrelated process if the agent runs in a container.
    """
    try:
        lines = Path(f"/proc/{pid}/cgroup").read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return None
    return select_container_cgroup(lines, container_id, CGROUP_ROOT)


def select_container_cgroup(lines: list[str], container_id: str, root: Path) -> Path | None:
    """Select a cgroup from the lines of /proc/PID/cgroup, which also lists hierarchies that are not mounted."""
    paths = {line.split(":", 2)[1]: line.split(":", 2)[2] for line in lines}
    for controller, mount in (("freezer", "freezer"), ("", ""), ("", "unified")):
        cgroup = root / mount
        for name in paths.get(controller, "").split("/"):
            cgroup /= name
            if container_id in name and cgroup.is_dir():  # the process may be in a nested cgroup
                return cgroup
    return None


def freeze(cgroup: Path, deadline_s: float) -> bool:
    """Freeze a cgroup, and return whether all its processes stopped before the monotonic deadline. Raises OSError."""
    retry_at_s = time.monotonic() + V1_RETRY_S
    while time.monotonic() < deadline_s:
        _set_state(cgroup, frozen=True)
        if is_frozen(cgroup):
            return True
        if time.monotonic() > retry_at_s and _is_v1(cgroup):
            thaw(cgroup)  # the v1 freezer can get stuck while processes fork
            retry_at_s = time.monotonic() + V1_RETRY_S
        time.sleep(POLL_S)
    return False


def thaw(cgroup: Path) -> None:
    with suppress(OSError):  # the cgroup no longer exists
        _set_state(cgroup, frozen=False)


def is_frozen(cgroup: Path) -> bool:
    """Return whether all processes of the cgroup have stopped."""
    return "FROZEN" in _read_lines(cgroup / _V1_STATE) or "frozen 1" in _read_lines(cgroup / "cgroup.events")


def is_freeze_requested(cgroup: Path) -> bool:
    """Return whether the cgroup is set to frozen. Unlike `is_frozen`, this stays true while a process joins it."""
    return "1" in _read_lines(cgroup / ("freezer.self_freezing" if _is_v1(cgroup) else _V2_STATE))


def _is_v1(cgroup: Path) -> bool:
    return (cgroup / _V1_STATE).exists()


def _set_state(cgroup: Path, *, frozen: bool) -> None:
    if _is_v1(cgroup):
        (cgroup / _V1_STATE).write_bytes(b"FROZEN" if frozen else b"THAWED")
    else:
        (cgroup / _V2_STATE).write_bytes(b"1" if frozen else b"0")


def _read_lines(path: Path) -> list[str]:
    try:
        return path.read_text(encoding="ascii").splitlines()
    except OSError:
        return []
