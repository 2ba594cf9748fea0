"""Read a project's folders so that another user's checkout of the same files does not become a new version."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from cloudless.client.operations.artifacts.artifact_index import Tree, read_folder
from cloudless.client.operations.artifacts.artifact_inspection import read_index
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.file_index import strip_irrelevant_owners
from cloudless.core.artifacts.index_encoding import digest_of, encode_index
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.errors import Denied, MethodNotAllowed, NotFound, Unavailable


def read_version(client: Client, namespace: str, folder: Folder, inventory: Inventory) -> Tree:
    """Return the tree to push for a folder.

    If a read-only folder differs from a stored version only in the owners of world-readable files, the tree has the
    stored owners. Always resetting the owners would instead change the folders that earlier releases have pushed.
    """
    tree = read_folder(None if folder.missing else Path(folder.path))
    for digest in dict.fromkeys(inventory.folder_digests.get(folder.name, ()) if folder.is_read_only else ()):
        if digest == digest_of(encode_index(tree.index)):
            break
        with suppress(Denied, MethodNotAllowed, NotFound, Unavailable):
            stored = read_index(client, namespace, digest)
            if strip_irrelevant_owners(stored) == strip_irrelevant_owners(tree.index):
                return replace(tree, index=stored)
    return tree
