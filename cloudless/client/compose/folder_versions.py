"""Read a project's folders so that neither another user's checkout nor a local database becomes a new version."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from cloudless.client.compose.writable_folders.unreadable_files import add_deployed_entries, list_kept_paths
from cloudless.client.operations.artifacts.artifact_index import Tree, read_folder
from cloudless.client.operations.artifacts.artifact_inspection import read_index
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.file_index import strip_irrelevant_owners
from cloudless.core.artifacts.index_encoding import digest_of, encode_index
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.local_databases import list_database_paths, omit_databases
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.core.volumes.folder_sync import ROOT
from cloudless.errors import Denied, NotFound, Unavailable


def read_version(client: Client, namespace: str, folder: Folder, inventory: Inventory) -> Tree | None:
    """Return the tree to push for a folder, or None if the cluster keeps its version.

    If a read-only folder differs from a stored version only in the owners of world-readable files, the tree has the
    stored owners. Always resetting the owners would instead change folders that are already deployed.
    """
    kept = list_kept_paths(client, namespace, folder)
    if folder.missing or folder.is_database or ROOT in kept:
        return None if folder.name in inventory.folders else read_folder(None)
    if folder.databases or kept:
        return _read_partially(client, namespace, folder, inventory, kept)
    tree = read_folder(Path(folder.path))
    for digest in dict.fromkeys(inventory.folder_digests.get(folder.name, ()) if folder.is_read_only else ()):
        if digest == digest_of(encode_index(tree.index)):
            break
        with suppress(Denied, NotFound, Unavailable):
            stored = read_index(client, namespace, digest)
            if strip_irrelevant_owners(stored) == strip_irrelevant_owners(tree.index):
                return replace(tree, index=stored)
    return tree


def _read_partially(
    client: Client, namespace: str, folder: Folder, inventory: Inventory, kept: set[str]
) -> Tree | None:
    """Read a folder without its databases, and with the deployed entries of the `kept` paths.

    The stored version may contain the databases too, if they have filled the new volume.
    """
    paths = list_database_paths(folder.databases)
    tree = read_folder(Path(folder.path), paths | kept)
    index = add_deployed_entries(client, namespace, folder, inventory, tree.index, kept)
    tree = replace(tree, index=omit_databases(index, paths))
    for newest in inventory.folder_digests.get(folder.name, ())[-1:]:
        with suppress(Denied, NotFound, Unavailable):
            stored = omit_databases(read_index(client, namespace, newest), paths)
            if stored[1:] == tree.index[1:]:  # A local database server may have changed the owner of the root.
                return None
    return tree
