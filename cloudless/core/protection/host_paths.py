"""Find the host paths that contain data without a backup, and record the ones that a user has excluded.

Backups never include a host path. A requested backup therefore fails for each such path until a user excludes it. The
same applies to an external volume or a network drive. If it has no host path, it is identified as WORKLOAD:MOUNT_PATH.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from posixpath import normpath
from typing import NamedTuple

from cloudless.core import feature_gates, keys
from cloudless.core.backups.volumes.policies import list_volume_workloads
from cloudless.core.compose.convert.local_paths import is_system_path
from cloudless.core.identity.privileges import get_namespace_settings
from cloudless.core.model import Volume
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, record_unchanged, require_level
from cloudless.errors import NotFound

_SOCKET_SUFFIXES = (".sock", ".socket")


class HostPath(NamedTuple):
    workload: str
    path: str


def is_excludable(text: str) -> bool:
    """Return whether a text is an absolute path or WORKLOAD:MOUNT_PATH, and therefore not a volume's name."""
    return text.startswith("/") or ":/" in text


def list_omitted_paths(view: View, namespace: str, volume: str = "") -> list[HostPath]:
    """Return the paths that nobody has excluded. For a volume, only the workloads that mount it are considered."""
    excluded = get_namespace_settings(view, namespace).excluded_host_paths
    return sorted({entry for entry in _list_data_paths(view, namespace, volume) if entry.path not in excluded})


def plan_exclusion(view: View, namespace: str, path: str, *, is_excluded: bool) -> Change:
    """Add or remove the exclusion of a path. Raises NotFound if the namespace has no such path, or Conflict."""
    require_level(view, "excluded host paths", feature_gates.SAFE_DEFAULTS)
    settings, path = get_namespace_settings(view, namespace), normpath(path)
    known = {*settings.excluded_host_paths, *(entry.path for entry in _list_data_paths(view, namespace, ""))}
    if path not in known:
        raise NotFound(
            f"no service in project {namespace} writes data to host path {path}",
            hint="use the path that `cloudless backup run` prints, and select its project with `-n NAME`",
        )
    others = set(settings.excluded_host_paths) - {path}
    excluded = others | {path} if is_excluded else others
    key = keys.namespace(namespace)
    return Change(
        puts=(PutRecord(key, replace(settings, excluded_host_paths=tuple(sorted(excluded)))),),
        preconditions=(record_unchanged(view, key),),
        reason=f"host path {path} is {'excluded' if is_excluded else 'no longer excluded'} from backups",
    )


def _list_data_paths(view: View, namespace: str, volume: str) -> Iterator[HostPath]:
    for record in list_volume_workloads(view, namespace, volume):
        for mount in filter(_is_data_path, record.spec.volumes):
            yield HostPath(record.name, normpath(mount.host_path or f"{record.name}:{mount.mount_path}"))


def _is_data_path(mount: Volume) -> bool:
    if mount.on_drive:
        return not mount.read_only
    if not mount.host_path or mount.read_only:
        return False
    return not is_system_path(normpath(mount.host_path)) and not mount.host_path.endswith(_SOCKET_SUFFIXES)
