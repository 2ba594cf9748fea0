"""Find the volume that stores a relative bind mount, such as `./db`.

A path is written as in the Compose file, so it is relative to the project directory.
"""

from __future__ import annotations

import difflib
import shlex
from collections.abc import Collection
from pathlib import PurePosixPath

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.derived_names import to_object_name
from cloudless.core.text.folder_names import find_folder_path, is_folder_name, list_folder_names, split_path_argument
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsRequest
from cloudless.rpc.v1.volume_pb2 import ListVolumesRequest

LISTED_VOLUMES_MAX = 10


def list_known_names(client: Client, namespace: str, read: ReadOptions | None = None) -> set[str]:
    """Return the names of a namespace's volumes, even if only their backups or settings remain."""
    names: set[str] = set()
    for deleted in (False, True):
        request = ListVolumesRequest(read=read, namespace=namespace, deleted=deleted)
        names.update(volume.name for volume in client.call(rpc.LIST_VOLUMES, request).volumes)
    backups = client.call(rpc.LIST_VOLUME_BACKUPS, ListVolumeBackupsRequest(read=read, namespace=namespace))
    names.update(info.repository.volume for info in backups.repositories)
    names.update(policy.volume for policy in backups.policies)
    return names - {""}


def list_path_volumes(known: Collection[str], path: str) -> list[str]:
    """There are two volumes if the path has been deployed both as a directory and as a file."""
    return [name for name in list_folder_names(path) if name in known]


def resolve_path(client: Client, namespace: str, path: str, read: ReadOptions | None = None) -> str:
    """Return the name of the path's volume. Raises NotFound, or Conflict if there are two."""
    known = list_known_names(client, namespace, read)
    name = find_path_volume(known, namespace, path)
    if name is None:
        raise _explain_missing_path(namespace, path, known)
    return name


def find_path_volume(known: Collection[str], namespace: str, path: str) -> str | None:
    """Raises Conflict if the path has two volumes."""
    matches = list_path_volumes(known, path)
    if len(matches) > 1:
        raise Conflict(
            f"{path} has been both a directory and a file in project {namespace}, so it has two volumes",
            hint=f"specify `{namespace}/{matches[0]}` or `{namespace}/{matches[1]}`",
        )
    return matches[0] if matches else None


def resolve_project_volume(client: Client, namespace: str, text: str) -> str:
    """Resolve the value of an option that selects one of a project's volumes. A name takes precedence over a path."""
    name = text.removeprefix(f"{namespace}/")
    if (argument := split_path_argument(name)) is None:
        known = list_known_names(client, namespace)
        is_name = name in known or to_object_name(name) in known
        return name if is_name else next(iter(list_path_volumes(known, name)), name)
    if argument[0]:
        raise InvalidSpec([FieldViolation(text, f"this volume is not in project {namespace}")])
    return resolve_path(client, namespace, name)


def build_new_name(text: str, source: str) -> str:
    """Return the name for a new volume that gets the data of volume `source`. `text` is a name or a path."""
    argument = split_path_argument(text)
    if argument is None:
        return text
    if argument[0] or text.startswith("/"):
        raise InvalidSpec([FieldViolation(text, "must be a path as in the Compose file, such as ./db")])
    directory_name, file_name = list_folder_names(text)
    return file_name if is_folder_name(source) and source.startswith("file-") else directory_name


def format_volume_argument(namespace: str, name: str) -> str:
    """Return the argument that selects a volume from any directory, such as `wiki/./db`."""
    return f"{namespace}/{find_folder_path(name) or name}"


def describe_unknown_volume(client: Client, namespace: str, name: str, read: ReadOptions | None = None) -> str:
    """Return a message with suggestions if nothing in the namespace has this name, or else ""."""
    known = list_known_names(client, namespace, read)
    if name in known:
        return ""
    suggestion = _suggest_volumes(namespace, name, known)
    return f"volume {name} does not exist in project {namespace}; {suggestion}".removesuffix("; ")


def _suggest_volumes(namespace: str, text: str, known: Collection[str]) -> str:
    """Return a hint that lists the volumes whose names or paths resemble `text`, or else all volumes."""
    spellings = {name: (find_folder_path(name) or name).removeprefix("./") for name in sorted(known)}
    close = difflib.get_close_matches(text.removeprefix("./"), spellings.values())
    names = [name for name, spelling in spellings.items() if spelling in close or not close]
    arguments = [shlex.quote(format_volume_argument(namespace, name)) for name in names[:LISTED_VOLUMES_MAX]]
    if close:
        return f"did you mean {' or '.join(arguments)}?"
    return f"its volumes {'include' if len(names) > len(arguments) else 'are'} {', '.join(arguments)}" if names else ""


def _explain_missing_path(namespace: str, path: str, known: Collection[str]) -> NotFound:
    message = f"project {namespace} has no volume for the path {path}"
    if not known:
        return NotFound(message, hint="run the command in the project's directory, or select the project with -n")
    for parent in PurePosixPath(path).parents:
        is_outside = parent.name != ".." and ".." in PurePosixPath(path).relative_to(parent).parts
        if not is_outside and (names := list_path_volumes(known, str(parent))):
            argument = shlex.quote(format_volume_argument(namespace, names[0]))
            return NotFound(message, hint=f"it is part of {argument}; specify that volume to act on all of its files")
    rule = "A path has no volume if it is outside the project or read-only, or with --bind-mounts."
    suggestion = _suggest_volumes(namespace, path, known)
    return NotFound(message, hint=suggestion if suggestion.endswith("?") else f"{suggestion}. {rule}")
