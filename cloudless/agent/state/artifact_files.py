"""Store pushed images and folders on the agent's disk as content-addressed blobs.

::

    blobs/SHA256                        a blob, stored once for all namespaces
    namespaces/NS/blobs/SHA256          a hard link to the blob, which shows that the namespace may use it
    namespaces/NS/indexes/DIGEST        the index of a complete artifact
    namespaces/NS/indexes/DIGEST.part   the index of an incomplete artifact; its blobs are kept for the next attempt
    namespaces/NS/indexes/DIGEST.seen   the ID of the cluster store that recorded the artifact
    incoming/                           files that are being written

A file gets its final name only after it has been verified and synced, so a crash leaves no partial files. Each
namespace must upload every blob itself, unless a coordinator confirms that the user may read an image that contains the
blob. A hash alone therefore gives no access to the content, and does not reveal whether another namespace has the blob.
All methods block on disk I/O, are thread-safe, and raise OSError.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
import threading
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cloudless.adapters.host.durable_files import sync_directory, write_durably
from cloudless.core.artifacts.file_index import Index
from cloudless.core.artifacts.index_encoding import (
    CHUNK_BYTES,
    DIGEST_PATTERN,
    Blob,
    decode_index,
    digest_of,
    list_blobs,
)
from cloudless.errors import TemporaryError

PART, SEEN = ".part", ".seen"


class ArtifactRef(NamedTuple):
    """A reference to an artifact. Callers must validate both fields when they come from a request."""

    namespace: str
    digest: str


class ArtifactFiles:
    """Reads and writes the artifact files under `root`. No directories are created until the first artifact arrives."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._lock = threading.Lock()

    def blob_path(self, sha256: str) -> Path:
        return self.root / "blobs" / sha256

    def list_refs(self, suffix: str = "") -> list[ArtifactRef]:
        """List the artifacts that are fully stored on this node. If `suffix` is PART, list the incomplete artifacts
        instead.
        """
        indexes = (path for parent in _list_paths(self.root / "namespaces") for path in _list_paths(parent / "indexes"))
        paths = (path for path in indexes if path.name.endswith(suffix))
        refs = (ArtifactRef(path.parent.parent.name, path.name.removesuffix(suffix)) for path in paths)
        return sorted(ref for ref in refs if DIGEST_PATTERN.fullmatch(ref.digest))

    def read_index(self, ref: ArtifactRef, suffix: str = "") -> bytes | None:
        """Return an artifact's encoded index, or None if it is missing. A corrupt index is deleted."""
        path = self._index_path(ref, suffix)
        with suppress(FileNotFoundError):
            if digest_of(encoded := path.read_bytes()) == ref.digest:
                return encoded
            path.unlink()
        return None

    def find_complete(self, ref: ArtifactRef) -> Index | None:
        """Return the artifact's index if all its blobs are present, or None otherwise.

        If a blob is missing, the artifact is marked as incomplete.
        """
        with self._lock:
            encoded = self.read_index(ref)
            if encoded is None:
                return None
            index = decode_index(encoded)
            if not self._find_missing(ref, list_blobs(index)):
                return index
            self._index_path(ref).replace(self._index_path(ref, PART))
            return None

    def read_blob(self, blob: Blob) -> Iterator[bytes]:
        """Yield the content of a blob in chunks, verifying its checksum.

        If the blob is corrupt, it is deleted, and TemporaryError is raised instead of yielding the last chunk.
        """
        checksum, remaining = hashlib.sha256(), blob.size_bytes
        with suppress(FileNotFoundError), self.blob_path(blob.sha256).open("rb", buffering=0) as file:
            while True:
                chunk = file.read(min(remaining, CHUNK_BYTES))
                checksum.update(chunk)
                remaining -= len(chunk)
                if not remaining and checksum.hexdigest() == blob.sha256:
                    yield chunk
                    return
                if not remaining or not chunk:
                    break
                yield chunk
        self.blob_path(blob.sha256).unlink(missing_ok=True)
        for ref in self.list_refs():
            self.find_complete(ref)
        raise TemporaryError(f"a file on the node's disk is corrupt ({blob.sha256[:12]}) and will be fetched again")

    # --- receiving artifacts ---

    def start_receiving(
        self, ref: ArtifactRef, encoded: bytes, blobs: tuple[Blob, ...], readable: Iterable[ArtifactRef] = ()
    ) -> list[int]:
        """Register an incoming artifact, and return the positions in `blobs` of the blobs that must be transferred.
        These are the blobs that are neither in the artifact's namespace nor in one of the `readable` artifacts.

        From this point on, `sweep` keeps the artifact's blobs.
        """
        with self._lock:
            self.root.mkdir(mode=0o700, exist_ok=True)
            namespace_dir = self._namespace_dir(ref.namespace)
            for directory in (
                self.root / "blobs",
                self.root / "incoming",
                namespace_dir / "blobs",
                namespace_dir / "indexes",
            ):
                directory.mkdir(parents=True, exist_ok=True)
            write_durably(self._index_path(ref, PART), encoded)
            for source in readable:
                if source.namespace != ref.namespace:
                    self._link_blobs(source, ref, blobs)
            return self._find_missing(ref, blobs)

    def create_staging_dir(self) -> Path:
        """Create a temporary directory for incoming blobs and return its path."""
        return Path(tempfile.mkdtemp(dir=self.root / "incoming"))

    def adopt(self, namespace: str, paths: Iterable[Path]) -> None:
        """Move received files into the node's blob store, and make the blobs available to artifacts in `namespace`.

        The files must already be verified, synced to disk, and named after their SHA-256 hash.
        """
        shared, owned = self._get_blob_prefixes(namespace)
        with self._lock:
            for path in paths:
                name = path.name
                if (existing_bytes := _find_size(shared + name)) is None or existing_bytes != path.stat().st_size:
                    os.replace(path, shared + name)
                with suppress(FileNotFoundError):
                    os.unlink(owned + name)
                os.link(shared + name, owned + name)

    def finish(self, ref: ArtifactRef, encoded: bytes, blobs: tuple[Blob, ...]) -> None:
        """Durably mark an artifact as complete. Raises TemporaryError if a blob has been removed in the meantime."""
        namespace_dir = self._namespace_dir(ref.namespace)
        with self._lock:
            if self._find_missing(ref, blobs):
                raise TemporaryError(
                    "cannot finish receiving a pushed image or folder because some of its files were deleted "
                    "from this node during the transfer"
                )
            for directory in (
                self.root / "blobs",
                namespace_dir / "blobs",
                namespace_dir,
                namespace_dir.parent,
                self.root,
                self.root.parent,
            ):
                sync_directory(directory)
            write_durably(self._index_path(ref), encoded)
            self._index_path(ref, PART).unlink(missing_ok=True)

    # --- deleting artifacts ---

    def read_store_id(self, ref: ArtifactRef) -> str:
        with suppress(FileNotFoundError):
            return self._index_path(ref, SEEN).read_text(errors="replace")
        return ""

    def write_store_id(self, ref: ArtifactRef, store_id: str) -> None:
        with self._lock:
            write_durably(self._index_path(ref, SEEN), store_id)

    def remove(self, ref: ArtifactRef, suffix: str, written_before_s: float) -> bool:
        """Delete an artifact's index file if it was last modified before the Unix timestamp `written_before_s`.

        Returns whether the index was deleted. `sweep` then removes its blobs.
        """
        path = self._index_path(ref, suffix)
        with self._lock, suppress(FileNotFoundError):
            if path.stat().st_mtime < written_before_s:
                path.unlink()
                if not self._index_path(ref).exists():
                    self._index_path(ref, SEEN).unlink(missing_ok=True)
                return True
        return False

    def measure_exclusive(self, refs: Collection[ArtifactRef]) -> int:
        """Return the number of bytes that the deletion of these artifacts would free."""
        deleted: set[Blob] = set()
        kept: set[Blob] = set()
        for suffix in ("", PART):
            for ref in self.list_refs(suffix):
                if (encoded := self.read_index(ref, suffix)) is not None:
                    (deleted if ref in refs and not suffix else kept).update(list_blobs(decode_index(encoded)))
        return sum(blob.size_bytes for blob in deleted - kept)

    def sweep(self) -> None:
        """Delete the blobs that no longer belong to any artifact."""
        with self._lock:
            referenced: dict[str, set[str]] = {}
            for suffix in ("", PART):
                for ref in self.list_refs(suffix):
                    if (encoded := self.read_index(ref, suffix)) is not None:
                        referenced.setdefault(ref.namespace, set()).update(
                            entry.sha256 for entry in decode_index(encoded)
                        )
            for path in list(self.root.glob("namespaces/*/blobs/*")):
                if path.name not in referenced.get(path.parent.parent.name, ()):
                    path.unlink()
            for path in list(self.root.glob("blobs/*")):
                if not any(path.name in names for names in referenced.values()):
                    path.unlink()

    def clear_incoming(self) -> None:
        """Remove temporary files that a previous agent process left behind."""
        shutil.rmtree(self.root / "incoming", ignore_errors=True)
        for path in list(self.root.glob("namespaces/*/indexes/.*.tmp")):
            path.unlink()

    def _link_blobs(self, source: ArtifactRef, target: ArtifactRef, blobs: tuple[Blob, ...]) -> None:
        """Make the `blobs` that are part of the artifact `source` available to the namespace of `target`."""
        if (encoded := self.read_index(source)) is None:
            return
        common = tuple(set(list_blobs(decode_index(encoded))).intersection(blobs))
        shared, owned = self._get_blob_prefixes(target.namespace)
        for position in set(self._find_missing(target, common)) - set(self._find_missing(source, common)):
            name = common[position].sha256
            with suppress(FileNotFoundError):
                os.unlink(owned + name)
            os.link(shared + name, owned + name)

    def _find_missing(self, ref: ArtifactRef, blobs: tuple[Blob, ...]) -> list[int]:
        shared, owned = self._get_blob_prefixes(ref.namespace)
        return [
            position
            for position, (sha256, size_bytes) in enumerate(blobs)
            if not _find_size(owned + sha256) == size_bytes == _find_size(shared + sha256)
        ]

    def _get_blob_prefixes(self, namespace: str) -> tuple[str, str]:
        """Return the path prefixes of two blob directories: the directory that all namespaces share, and the directory
        of `namespace`.

        The prefixes are strings because building a Path for each blob costs more than the file operation.
        """
        return f"{self.root}/blobs/", f"{self._namespace_dir(namespace)}/blobs/"

    def _namespace_dir(self, namespace: str) -> Path:
        return self.root / "namespaces" / namespace

    def _index_path(self, ref: ArtifactRef, suffix: str = "") -> Path:
        return self._namespace_dir(ref.namespace) / "indexes" / (ref.digest + suffix)


def _list_paths(directory: Path) -> list[Path]:
    """Unlike `glob`, raise OSError if the directory is unreadable. Otherwise, its blobs would appear to be unused."""
    try:
        return [directory / name for name in os.listdir(directory)]
    except (FileNotFoundError, NotADirectoryError):
        return []


def _find_size(path: str) -> int | None:
    try:
        return os.stat(path).st_size
    except FileNotFoundError:
        return None
