"""Which mounted paths are sent along with a project, and as which folders.

::

    a path                                     is
    in the project, relative, or with `~`      sent along
    of the system, like /var/run/docker.sock   that of whichever node runs the task
    any other                                  that of one node, where the service stays

The rule looks at the path alone. Were it to depend on what this machine has, the same file deployed from another one
would mount other data.

What lies within a path that some service may write is part of that one folder, so all see the same files.
But data that the cluster has in a volume stay there, whichever mounts and `:ro` come and go.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from posixpath import basename, dirname, normpath, relpath
from typing import Any

from cloudless.core.compose.convert.values import Facts, Folder, PathKind
from cloudless.core.compose.names import name_path
from cloudless.core.compose.project import Project

_OF_SYSTEM = (
    "/boot /dev /etc/ca-certificates /etc/group /etc/hostname /etc/hosts /etc/localtime /etc/machine-id "
    "/etc/os-release /etc/passwd /etc/pki /etc/resolv.conf /etc/ssl/certs /etc/timezone /lib /proc /run /sys "
    "/tmp/.X11-unix /usr/lib /usr/share/zoneinfo /var/lib/docker/containers /var/log/journal /var/run"
).split()
_TOPS_OF_SYSTEM = ("/", "/usr/src", "/var/lib/docker", "/var/lib/docker/volumes", "/var/log")
"""Below these, people keep data of their own."""
_REMOVABLE = "/run/media"
_FILE = "file-"
_DIRECTORY = "dir-"


@dataclass(frozen=True, slots=True)
class Source:
    """Where a mount finds its files: at `sub_path` of `folder`. `kept`: in a volume that is filled from that.

    `is_left`: that is so only because the cluster has the volume.
    """

    folder: Folder
    sub_path: str
    kept: bool
    is_left: bool = False


def list_local_paths(project: Project) -> tuple[str, ...]:
    """Return the paths of this machine that a conversion has to know of."""
    declared = (one for kind in ("secrets", "configs") for one in project.document.get(kind, {}).values())
    files = (one["file"] for one in declared if one and one.get("file"))
    return tuple(dict.fromkeys((*(normpath(bind["source"]) for _, bind in _list_binds(project)), *files)))


def is_of_system(path: str) -> bool:
    is_below = any(_is_within(path, top) for top in _OF_SYSTEM)
    return path in _TOPS_OF_SYSTEM or (is_below and not _is_within(path, _REMOVABLE))


class LocalPaths:
    """The mounted paths of a project that are sent along."""

    def __init__(self, project: Project, facts: Facts) -> None:
        self._project = project
        self._facts = facts
        written = (normpath(bind["source"]) for may_write, bind in _list_binds(project) if may_write)
        self._written = sorted((path for path in written if self.is_sent(path)), key=len)

    def is_sent(self, path: str) -> bool:
        return path in self._project.local_paths or _is_within(path, self._project.directory)

    def find_source(self, path: str) -> Source:
        written = next((one for one in self._written if _is_within(path, one)), None)
        top, label = self._find_held(path) or (written or path, self._label(written or path, written or path))
        is_held = self._is_held(label)
        kind = self._facts.paths.get(top)
        if kind is None and top != path and path in self._facts.paths:
            kind = PathKind.DIRECTORY
        as_file = name_path(_FILE + label)
        is_file = kind is PathKind.FILE or (kind is None and as_file in self._facts.pushed_folders)
        name = as_file if is_file else name_path(_DIRECTORY + label)
        inner = basename(top) if is_file else "" if path == top else relpath(path, top)
        folder = Folder(name=name, path=top, is_file=is_file, missing=kind is None)
        return Source(folder, inner, kept=is_held or written is not None, is_left=is_held and top != written)

    def list_apart(self, path: str) -> list[str]:
        """Return the written paths within one that are in another volume than its own."""
        own = self.find_source(path).folder.name
        inner = (one for one in dict.fromkeys(self._written) if _is_within(one, path))
        return [one for one in inner if self.find_source(one).folder.name != own]

    def _find_held(self, path: str) -> tuple[str, str] | None:
        """Return the nearest path around one that the cluster has a volume for, and its label."""
        top = path
        while top != dirname(top):
            for label in (self._label(top, top), self._label(top, path)):
                if self._is_held(label):
                    return top, label
            top = dirname(top)
        return None

    def _is_held(self, label: str) -> bool:
        return any(name_path(kind + label) in self._facts.volumes for kind in (_DIRECTORY, _FILE))

    def _label(self, path: str, mounted: str) -> str:
        """Return a path as it is the same in every checkout, in the way that the file writes `mounted`."""
        directory, home = self._project.directory, self._facts.home
        if self._project.local_paths.get(mounted, "").startswith("~") and home and _is_within(path, home):
            return f"~/{relpath(path, home)}"
        return relpath(path, directory)


def _list_binds(project: Project) -> Iterator[tuple[bool, Mapping[str, Any]]]:
    """Yield each mount of a path, and whether it may be written."""
    volumes = project.document.get("volumes", {})
    for service in project.document.get("services", {}).values():
        for mount in service.get("volumes", ()):
            may_write = not mount.get("read_only")
            if mount.get("type") == "bind":
                yield may_write, mount
            elif device := find_bound_path(volumes.get(mount.get("source"))):
                yield may_write, {"source": device}


def find_bound_path(volume: Mapping[str, Any] | None) -> str:
    """Return the directory that a named volume stands for, "" if it is an ordinary one."""
    options = (volume or {}).get("driver_opts") or {}
    return str(options.get("device", "")) if "bind" in str(options.get("o", "")).split(",") else ""


def _is_within(path: str, top: str) -> bool:
    return path == top or path.startswith(f"{top.rstrip('/')}/")
