"""Build the sandbox settings of a process task from its security context and volumes. `sandbox_setup.py` applies the
settings.

A process sees the node's file system. A private /tmp, a read-only root and volumes are set up in a separate mount
namespace, which requires an agent with CAP_SYS_ADMIN. The kernel makes the final permission checks when the task
starts. Problems that can be detected earlier are rejected here.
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
from cloudless.adapters.process.dynamic_users import find_blocked_ancestor
from cloudless.core.model import SecurityContext, Volume
from cloudless.core.tasks.node_features import MOUNTS, RUN_AS_USER
from cloudless.errors import PermanentError

TMP = Path("/tmp")
_RLIMIT_LOCKS = 10  # Python's resource module does not define this limit


def build_confinement(
    security: SecurityContext,
    volumes: tuple[Volume, ...],
    task_dir: Path,
    volume_paths: Mapping[str, Path] | None = None,
    groups: Collection[int] = (),
) -> dict[str, Any] | None:
    """Return a task's sandbox settings, such as its user, bind mounts and capabilities, or None if the task needs no
    sandbox.

    `volume_paths` maps the names of persistent volumes to their directories. `groups` lists the group IDs of the
    devices that are assigned to the task. Raises PermanentError if the request cannot be satisfied.
    """
    group = find_group(security)
    blocked = _find_blocked_ancestor(task_dir, security.run_as_user, group)
    binds = _build_binds(security, volumes, task_dir, blocked, volume_paths or {})
    capabilities = _build_capabilities(security)
    spec = {
        "user": security.run_as_user,
        "group": group,
        "groups": sorted(groups),
        "capabilities": capabilities,
        "closed": str(blocked) if blocked else None,
        "read_only_root": security.read_only_root,
        "binds": binds,
        "rlimits": [(_rlimit_number(rlimit.name), rlimit.soft, rlimit.hard) for rlimit in security.rlimits],
    }
    if not any(value not in (None, False, []) for value in spec.values()):
        return None
    # A task that drops privileges must not regain them through a setuid program or file capabilities.
    drops_privileges = security.run_as_user is not None or security.run_as_group is not None or capabilities is not None
    needs_kernel = bool(binds) or security.read_only_root or capabilities is not None
    return {
        **spec,
        "no_new_privileges": drops_privileges or security.read_only_root,
        "codes": compile_confine_modules(kernel=needs_kernel),
    }


def find_group(security: SecurityContext) -> int | None:
    """Return the GID that a task runs as. This is `runAsGroup` if set, or else the primary group of the task's user on
    this node.
    """
    if security.run_as_group is not None or security.run_as_user is None:
        return security.run_as_group
    try:
        return pwd.getpwuid(security.run_as_user).pw_gid
    except KeyError:
        return security.run_as_user


def create_task_directories(security: SecurityContext, volumes: tuple[Volume, ...], task_dir: Path) -> None:
    """Create a task's writable directories, and make the task's user their owner.

    Raises PermanentError if the owner cannot be changed.
    """
    directories = [
        task_dir / "home",
        task_dir / "tmp",
        *(
            _own_volume(task_dir, volume.name)
            for volume in volumes
            if not (volume.host_path or volume.persistent or volume.folder)
        ),
    ]
    for path in directories:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    restrict_directory(task_dir / "volumes")  # the task reaches its volumes through bind mounts
    if security.run_as_user is None and security.run_as_group is None:
        if security.private_tmp:
            directories[1].chmod(0o1777)  # the usual mode of /tmp; other users cannot reach this directory
        return
    user = -1 if security.run_as_user is None else security.run_as_user
    group = find_group(security)
    for path in directories:
        try:
            os.chown(path, user, -1 if group is None else group)
        except PermissionError as error:
            raise PermanentError(
                f"cannot set runAsUser: {error.strerror}", hint="run the agent as root to run tasks as other users"
            ) from error
    if user > 0:
        for path in (task_dir.parent, task_dir):
            path.chmod(0o711)


def _find_blocked_ancestor(task_dir: Path, user: int | None, group: int | None) -> Path | None:
    """Find a parent directory that prevents the task's user from reaching the task directory. Return None if there is
    no such directory.

    Bind mounts bypass such a directory. Raises PermanentError if the agent lacks the permission to mount.
    """
    blocked = find_blocked_ancestor(task_dir, user, group) if user else None
    if blocked is not None and "SYS_ADMIN" not in own_capabilities():
        raise PermanentError(
            f"user {user} cannot access the task's directory: the parent directory {blocked} is not accessible to "
            "other users",
            hint=f"run `chmod o+x {blocked}`, or set a different CLOUDLESS_DATA_DIR for the agent",
        )
    return blocked


def _own_volume(task_dir: Path, name: str) -> Path:
    return task_dir / "volumes" / name


def _build_binds(
    security: SecurityContext,
    volumes: tuple[Volume, ...],
    task_dir: Path,
    blocked: Path | None,
    volume_paths: Mapping[str, Path],
) -> list[tuple[Any, ...]]:
    """Return the bind mounts in mount order, as (source, target, read-only, create target) tuples."""
    home, tmp = task_dir / "home", task_dir / "tmp"
    binds: list[tuple[Any, ...]] = []
    covered = [path for path, is_covered in ((TMP, security.private_tmp), (blocked, blocked)) if is_covered and path]
    hidden = any(home.is_relative_to(path) for path in covered)
    if security.private_tmp:
        binds.append((str(tmp), str(TMP), False, False))
    elif hidden or security.read_only_root:
        binds.append((str(tmp), str(tmp), False, hidden))
    if hidden or security.read_only_root:
        binds.append((str(home), str(home), False, hidden))
    for volume in sorted(volumes, key=lambda volume: volume.mount_path):
        source = volume_paths.get(volume.name) or Path(volume.host_path or _own_volume(task_dir, volume.name))
        target = Path(volume.mount_path)
        create_target = any(target.is_relative_to(path) for path in covered)
        if volume.sub_path and source.is_file():
            if create_target or not target.is_file():
                raise PermanentError(
                    f"cannot mount volume {volume.name}: when `subPath` is a file, `mountPath` ({target}) must be an "
                    "existing file on this node",
                    hint="create the file on the node, or mount the directory instead; the process executor "
                    "runs tasks directly on the node's file system",
                )
            binds.append((str(source), str(target), volume.read_only, False))
            continue
        for path, field in ((target, "mountPath"), (source, "hostPath")):
            if not (path == target and create_target) and (path == target or volume.host_path) and not path.is_dir():
                raise PermanentError(
                    f"cannot mount volume {volume.name}: the `{field}` field is set to {path}, which is not a "
                    "directory on this node",
                    hint="create the directory on the node, because the process executor runs tasks directly "
                    "on the node's file system",
                )
        binds.append((str(source), str(target), volume.read_only, create_target))
    return binds


def _build_capabilities(security: SecurityContext) -> dict[str, list[int]] | None:
    """Compute the Linux capabilities and the bounding set for a task's command. Return None if the task neither adds
    nor drops capabilities. Raises PermanentError.
    """
    if not security.add_capabilities and not security.drop_capabilities:
        return None
    own = own_capabilities()
    dropped, added = (
        own if "ALL" in names else frozenset(names) for names in (security.drop_capabilities, security.add_capabilities)
    )
    if missing := sorted(added - own):
        raise PermanentError(
            f"cannot grant the capability {', '.join(missing)}, because this node's agent does not have it",
            hint=_capability_hint(),
        )
    kept = (own - dropped) | added
    as_root = (os.geteuid() if security.run_as_user is None else security.run_as_user) == 0
    bounding, effective = (sorted(map(NAMES.index, names)) for names in (kept, kept if as_root else added))
    return {"bounding": bounding, "held": effective}


def detect_capability_features() -> dict[str, str]:
    """Detect which task features are available with the agent's Linux capabilities. The result maps each feature to the
    reason why it is unavailable, or to "" if it is available.
    """
    needed = {RUN_AS_USER: ("SETUID", "SETGID", "CHOWN"), MOUNTS: ("SYS_ADMIN",)}
    missing = {
        feature: [f"CAP_{name}" for name in names if name not in own_capabilities()]
        for feature, names in needed.items()
    }
    return {
        feature: f"the agent lacks {' and '.join(names)}: {_capability_hint()}" if names else ""
        for feature, names in missing.items()
    }


def _capability_hint() -> str:
    """Return a hint on how to give the agent more capabilities.

    Root lacks capabilities only if its container or systemd unit restricts them.
    """
    if os.geteuid() == 0:
        return "add the capabilities to the agent's container (`cap_add`) or systemd unit (`CapabilityBoundingSet`)"
    return "run the agent as root"


def _rlimit_number(name: str) -> int:
    return _RLIMIT_LOCKS if name == "locks" else int(getattr(resource, f"RLIMIT_{name.upper()}"))


@functools.cache
def compile_confine_modules(*, kernel: bool) -> tuple[Any, ...]:
    """Compile the modules that sandbox a task, and return them in execution order.

    The modules share one global scope.
    """
    names = ("sandbox_syscalls.py", "sandbox_setup.py") if kernel else ("sandbox_setup.py",)
    paths = [Path(__file__).with_name(name) for name in names]
    return tuple(compile(path.read_text(encoding="utf-8"), str(path), "exec", optimize=2) for path in paths)
