"""List the files of archives and local data, and recognize those that an interrupted copy has left."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from typing import IO

from cloudless.client.compose.docker_cli import CHUNK_BYTES
from cloudless.client.compose.migration.local_docker import docker_storage
from cloudless.client.compose.migration.local_docker.tar_entries import TarEntry
from cloudless.core.compose.hand_back.folder_merge import DIRECTORY, FileState, Listing, describe_link


def read_listing(location: str) -> dict[str, FileState]:
    with docker_storage.read_entries(location) as entries:
        return build_listing(entries)


def build_listing(entries: Iterable[TarEntry]) -> dict[str, FileState]:
    listing: dict[str, FileState] = {}
    for entry in entries:
        header = entry.header
        content = listing[header.linkname].content if header.islnk() else _describe_content(entry)
        mode = header.mode & 0o7777
        listing[header.name] = FileState(content, mode, header.uid, header.gid, int(header.mtime) * 1000, header.size)
    return listing


def list_unkept(local: Listing, kept_volumes: Sequence[str]) -> dict[str, FileState]:
    """Return the files and links whose content none of the Docker volumes has."""
    kept = {(path, state.content) for volume in kept_volumes for path, state in read_listing(volume).items()}
    return {
        path: state for path, state in local.items() if state.content != DIRECTORY and (path, state.content) not in kept
    }


def list_copied(local: Listing, archive: Iterable[TarEntry]) -> Iterator[str]:
    """Yield the paths in `local` that have the content of the archive's entry, or the first part of it."""
    for header, content in archive:
        if (state := local.get(header.name)) is None:
            continue
        if header.islnk():
            is_copied = header.linkname in local and local[header.linkname].content == state.content
        elif content is None:
            is_copied = state.content == describe_link(header.linkname)
        else:
            is_copied = state.content == _hash(content, state.size_bytes)
        if is_copied:
            yield header.name


def _describe_content(entry: TarEntry) -> str:
    if entry.content is None:
        return DIRECTORY if entry.header.isdir() else describe_link(entry.header.linkname)
    return _hash(entry.content, entry.header.size)


def _hash(content: IO[bytes], size_bytes: int) -> str:
    checksum = hashlib.sha256()
    while chunk := content.read(min(CHUNK_BYTES, size_bytes)):
        checksum.update(chunk)
        size_bytes -= len(chunk)
    return checksum.hexdigest()
