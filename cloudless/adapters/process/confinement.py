"""What confines a task's command: its security context and volumes, as orders for the shim's child (`confine.py`).

A process sees the node's own files. What it is to see otherwise (a /tmp of its own, a read-only root, volumes) is
arranged in a mount namespace of its own, which needs an agent with CAP_SYS_ADMIN. Whether something is permitted is
for the kernel to say, at the start; what can be told before is refused here.
"""

from __future__ import annotations

import functools
import os
import pwd
import resource
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from cloudless.adapters.host.permissions import restrict_directory
from cloudless.adapters.process.capabilities import NAMES, own_capabilities
from cloudless.adapters.process.users import find_closed
from cloudless.core.model import SecurityContext, Volume
from cloudless.core.tasks.node_features import MOUNTS, RUN_AS_USER
from cloudless.errors import Permanent

TMP = Path("/tmp")
_RLIMIT_LOCKS = 10  # unknown to Python


def build_confinement(
    security: SecurityContext,
    volumes: tuple[Volume, ...],
    task_dir: Path,
    kept: Mapping[str, Path] | None = None,
    groups: Collection[int] = (),
) -> dict[str, Any] | None:
    """Return the orders for `confine`, None if there are none. Raises Permanent for what can never be.

    `kept` are the directories of persistent volumes, by name; `groups` those of devices that the task is handed.
    """
    group = find_group(security)
    closed = _find_closed(task_dir, security.run_as_user, group)
    binds = _build_binds(security, volumes, task_dir, closed, kept or {})
    capabilities = _build_capabilities(security)
    order = {
        "user": security.run_as_user,
        "group": group,
        "groups": sorted(groups),
        "capabilities": capabilities,
        "closed": str(closed) if closed else None,
        "read_only_root": security.read_only_root,
        "binds": binds,
        "rlimits": [(_rlimit_number(one.name), one.soft, one.hard) for one in security.rlimits],
    }
    if not any(value not in (None, False, []) for value in order.values()):
        return None
    # Who gives up privileges does not win them back by a program that has some of its own.
    gives_up = security.run_as_user is not None or security.run_as_group is not None or capabilities is not None
    needs_kernel = bool(binds) or security.read_only_root or capabilities is not None
    return {
        **order,
        "no_new_privileges": gives_up or security.read_only_root,
        "codes": confine_codes(kernel=needs_kernel),
    }


def find_group(security: SecurityContext) -> int | None:
    """Return the group to run as: the one that is asked for, else the user's own by this node's user database."""
    if security.run_as_group is not None or security.run_as_user is None:
        return security.run_as_group
    try:
        return pwd.getpwuid(security.run_as_user).pw_gid
    except KeyError:
        return security.run_as_user


def give_directories(security: SecurityContext, volumes: tuple[Volume, ...], task_dir: Path) -> None:
    """Make the directories that the task writes to its user's. Raises Permanent if they cannot be given away."""
    own = [
        task_dir / "home",
        task_dir / "tmp",
        *(_own_volume(task_dir, one.name) for one in volumes if not (one.host_path or one.persistent or one.folder)),
    ]
    for path in own:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    restrict_directory(task_dir / "volumes")  # the task reaches its volumes through bind mounts
    if security.run_as_user is None and security.run_as_group is None:
        if security.private_tmp:
            own[1].chmod(0o1777)  # as every /tmp is; nobody else gets as far as here
        return
    user = -1 if security.run_as_user is None else security.run_as_user
    group = find_group(security)
    for path in own:
        try:
            os.chown(path, user, -1 if group is None else group)
        except PermissionError as error:
            raise Permanent(
                f"cannot set runAsUser: {error.strerror}", hint="only an agent that is root can run tasks as others"
            ) from error
    if user > 0:
        for path in (task_dir.parent, task_dir):
            path.chmod(0o711)


def restrict_task_volumes(root: Path) -> None:
    """Make the non-persistent volumes of existing tasks private. Agents before 0.4 left their parents open."""
    for path in root.glob("*/volumes"):
        restrict_directory(path)


def _find_closed(task_dir: Path, user: int | None, group: int | None) -> Path | None:
    """Return the directory above the task's own that its user may not pass through; mounts lead around it.

    Raises Permanent if this process may not mount.
    """
    closed = find_closed(task_dir, user, group) if user else None
    if closed is not None and "SYS_ADMIN" not in own_capabilities():
        raise Permanent(
            f"user {user} cannot get to its directory: {closed} lets nobody else through",
            hint=f"chmod o+x {closed}, or give the agent another CLOUDLESS_DATA_DIR",
        )
    return closed


def _own_volume(task_dir: Path, name: str) -> Path:
    return task_dir / "volumes" / name


def _build_binds(
    security: SecurityContext,
    volumes: tuple[Volume, ...],
    task_dir: Path,
    closed: Path | None,
    kept: Mapping[str, Path],
) -> list[tuple[Any, ...]]:
    """Return (source, target, read only, make the target) each, in the order of mounting."""
    home, tmp = task_dir / "home", task_dir / "tmp"
    binds: list[tuple[Any, ...]] = []
    covered = [path for path, is_covered in ((TMP, security.private_tmp), (closed, closed)) if is_covered and path]
    hidden = any(home.is_relative_to(path) for path in covered)
    if security.private_tmp:
        binds.append((str(tmp), str(TMP), False, False))
    elif hidden or security.read_only_root:
        binds.append((str(tmp), str(tmp), False, hidden))
    if hidden or security.read_only_root:
        binds.append((str(home), str(home), False, hidden))
    for volume in sorted(volumes, key=lambda one: one.mount_path):
        source = kept.get(volume.name) or Path(volume.host_path or _own_volume(task_dir, volume.name))
        target = Path(volume.mount_path)
        make = any(target.is_relative_to(path) for path in covered)
        if volume.sub_path and source.is_file():
            if make or not target.is_file():
                raise Permanent(
                    f"volume {volume.name}: its subPath is a file, and mountPath {target} is not a file of this node",
                    hint="a process sees the node's own files: make the file there, or mount the directory",
                )
            binds.append((str(source), str(target), volume.read_only, False))
            continue
        for path, what in ((target, "mountPath"), (source, "hostPath")):
            if not (path == target and make) and (path == target or volume.host_path) and not path.is_dir():
                raise Permanent(
                    f"volume {volume.name}: {what} {path} is not a directory of this node",
                    hint="a process sees the node's own files: make the directory there",
                )
        binds.append((str(source), str(target), volume.read_only, make))
    return binds


def _build_capabilities(security: SecurityContext) -> dict[str, list[int]] | None:
    """Return what is kept and what is held at the exec, None to change nothing. Raises Permanent."""
    if not security.add_capabilities and not security.drop_capabilities:
        return None
    own = own_capabilities()
    dropped, added = (
        own if "ALL" in names else frozenset(names) for names in (security.drop_capabilities, security.add_capabilities)
    )
    if lacking := sorted(added - own):
        raise Permanent(
            f"this node's agent cannot give the capability {', '.join(lacking)}: it does not have it",
            hint=_tell_cure(),
        )
    kept = (own - dropped) | added
    as_root = (os.geteuid() if security.run_as_user is None else security.run_as_user) == 0
    bounding, held = (sorted(map(NAMES.index, names)) for names in (kept, kept if as_root else added))
    return {"bounding": bounding, "held": held}


def find_powers() -> dict[str, str]:
    """Return the features that capabilities give: "", or what this process lacks for it."""
    needed = {RUN_AS_USER: ("SETUID", "SETGID", "CHOWN"), MOUNTS: ("SYS_ADMIN",)}
    lacking = {
        feature: [f"CAP_{name}" for name in names if name not in own_capabilities()]
        for feature, names in needed.items()
    }
    return {
        feature: f"the agent lacks {' and '.join(names)}: {_tell_cure()}" if names else ""
        for feature, names in lacking.items()
    }


def _tell_cure() -> str:
    """Say how the agent gets more capabilities: root lacks some only where its container or unit withholds them."""
    if os.geteuid() == 0:
        return "add them to its container (`cap_add`) or systemd unit (`CapabilityBoundingSet`)"
    return "run it as root"


def _rlimit_number(name: str) -> int:
    return _RLIMIT_LOCKS if name == "locks" else int(getattr(resource, f"RLIMIT_{name.upper()}"))


@functools.cache
def confine_codes(*, kernel: bool) -> tuple[Any, ...]:
    """Return the code objects that confine a command, in the order they are run in one scope."""
    names = ("confine_kernel.py", "confine.py") if kernel else ("confine.py",)
    paths = [Path(__file__).with_name(name) for name in names]
    return tuple(compile(path.read_text(encoding="utf-8"), str(path), "exec", optimize=2) for path in paths)
