"""Find the local files that the user cannot read, and keep their deployed versions in a folder's next version.

Containers often leave such files in a bind mount. A version without them would delete them from the volume.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import PurePosixPath

from cloudless.client.compose.deployed_project import list_volumes
from cloudless.client.compose.placement.folder_sizes import list_pushed_files
from cloudless.client.operations.artifacts.artifact_inspection import read_index
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.file_index import Index
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.core.volumes.folder_safeguards import list_ancestors
from cloudless.errors import Conflict, NotFound, Unavailable


def list_unreadable_paths(folder: Folder) -> set[str]:
    """Return the relative paths of the files and directories that would be pushed, but that the user cannot read."""
    if folder.missing or folder.is_file or folder.is_database:
        return set()
    errors: list[OSError] = []
    files = list_pushed_files(folder, errors.append)
    paths = [path for path in files if not os.access(path, os.R_OK) and not os.path.islink(path)]
    paths += [error.filename for error in errors if isinstance(error, PermissionError)]
    return {os.path.relpath(path, folder.path) for path in paths}


def list_kept_paths(client: Client, namespace: str, folder: Folder) -> set[str]:
    """Return the unreadable paths that a push leaves unchanged. Without an existing volume, they fail the push."""
    paths = list_unreadable_paths(folder)
    return paths if paths and folder.name in list_volumes(client, namespace) else set()


def add_deployed_entries(
    client: Client, namespace: str, folder: Folder, inventory: Inventory, index: Index, paths: Collection[str]
) -> Index:
    """Add the deployed entries at and below `paths` to an index. Raises Conflict if they are unavailable."""
    if not paths or folder.name not in inventory.folder_digests:
        return index
    *mounted, newest = inventory.folder_digests[folder.name]
    digest = mounted[0] if mounted and newest not in mounted else newest
    try:
        deployed = read_index(client, namespace, digest)
    except (NotFound, Unavailable) as error:
        raise build_unavailable_error(folder) from error
    kept = (entry for entry in deployed if any(parent in paths for parent in list_ancestors(entry.path)))
    return tuple(sorted((*index, *kept), key=lambda entry: PurePosixPath(entry.path).parts))


def build_unavailable_error(folder: Folder) -> Conflict:
    return Conflict(
        f"cannot push {folder.path}, because you cannot read some of its files and the cluster cannot provide their "
        "deployed versions",
        hint="make the files readable, or reconnect the nodes that store the folder (see `cloudless folder list`)",
    )
