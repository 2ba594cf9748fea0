"""Images and folders on an agent's disk.

::

    blobs/SHA256                        a content, once for all namespaces
    namespaces/NS/blobs/SHA256          a hard link to it: the namespace has shown that it has this content
    namespaces/NS/indexes/DIGEST        an artifact that is whole
    namespaces/NS/indexes/DIGEST.part   one that is on its way; its blobs are kept for the next try
    namespaces/NS/indexes/DIGEST.seen   the id of the store that had it on record
    incoming/                           what is being written

A file gets its name when it is verified and on the disk, so a crash leaves nothing half. A namespace sends every blob
once itself: knowing a hash gets nobody a content, nor tells whether another has it. All methods wait for the disk, may
be called from several threads, and raise OSError.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cloudless.adapters.host.durable import sync_directory, write_durably
from cloudless.core.artifacts.encoding import CHUNK_BYTES, DIGEST_PATTERN, Blob, decode_index, digest_of, list_blobs
from cloudless.core.artifacts.index import Index
from cloudless.errors import Temporary

PART, SEEN = ".part", ".seen"


class Ref(NamedTuple):
    """An artifact. Whoever makes one of a request has checked that both are names."""

    namespace: str
    digest: str


class ArtifactFiles:
    """See the module. Nothing is made below `root` until something comes."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._lock = threading.Lock()

    def blob_path(self, sha256: str) -> Path:
        return self.root / "blobs" / sha256

    def list_refs(self, suffix: str = "") -> list[Ref]:
        """Return what is whole, or with PART what is not."""
        paths = self.root.glob(f"namespaces/*/indexes/*{suffix}")
        found = (Ref(path.parent.parent.name, path.name.removesuffix(suffix)) for path in paths)
        return sorted(ref for ref in found if DIGEST_PATTERN.fullmatch(ref.digest))

    def read_index(self, ref: Ref, suffix: str = "") -> bytes | None:
        """Return an index as it was sent, None if it is not here. One that is damaged is removed."""
        path = self._index_path(ref, suffix)
        with suppress(FileNotFoundError):
            if digest_of(encoded := path.read_bytes()) == ref.digest:
                return encoded
            path.unlink()
        return None

    def find_whole(self, ref: Ref) -> Index | None:
        """Return the index if all its blobs are here. If one is not, the artifact counts as whole no more."""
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
        """Yield a content. Raises Temporary in place of the last chunk if it is damaged; it is removed then."""
        checksum, left = hashlib.sha256(), blob.size_bytes
        with suppress(FileNotFoundError), self.blob_path(blob.sha256).open("rb", buffering=0) as file:
            while True:
                chunk = file.read(min(left, CHUNK_BYTES))
                checksum.update(chunk)
                left -= len(chunk)
                if not left and checksum.hexdigest() == blob.sha256:
                    yield chunk
                    return
                if not left or not chunk:
                    break
                yield chunk
        self.blob_path(blob.sha256).unlink(missing_ok=True)
        for ref in self.list_refs():
            self.find_whole(ref)
        raise Temporary(f"a file is damaged on the disk of the node ({blob.sha256[:12]}); it is fetched anew")

    # --- taking in ---

    def begin(self, ref: Ref, encoded: bytes, blobs: tuple[Blob, ...]) -> list[int]:
        """Keep an artifact's blobs from now on; return the positions of those that its namespace lacks."""
        with self._lock:
            self.root.mkdir(mode=0o700, exist_ok=True)
            home = self._home(ref.namespace)
            for directory in (self.root / "blobs", self.root / "incoming", home / "blobs", home / "indexes"):
                directory.mkdir(parents=True, exist_ok=True)
            write_durably(self._index_path(ref, PART), encoded)
            return self._find_missing(ref, blobs)

    def make_place(self) -> Path:
        """Return a new directory to write blobs to."""
        return Path(tempfile.mkdtemp(dir=self.root / "incoming"))

    def adopt(self, namespace: str, paths: Iterable[Path]) -> None:
        """Take files as blobs that are verified, on the disk, and named by their SHA-256."""
        shared, owned = self._name_blob_directories(namespace)
        with self._lock:
            for path in paths:
                name = path.name
                if (held_bytes := _find_size(shared + name)) is None or held_bytes != path.stat().st_size:
                    os.replace(path, shared + name)
                with suppress(FileNotFoundError):
                    os.unlink(owned + name)
                os.link(shared + name, owned + name)

    def finish(self, ref: Ref, encoded: bytes, blobs: tuple[Blob, ...]) -> None:
        """Make the artifact whole, on the disk. Raises Temporary if a blob has gone meanwhile."""
        home = self._home(ref.namespace)
        with self._lock:
            if self._find_missing(ref, blobs):
                raise Temporary("some of its files were removed from the node while it came")
            for directory in (self.root / "blobs", home / "blobs", home, home.parent, self.root, self.root.parent):
                sync_directory(directory)
            write_durably(self._index_path(ref), encoded)
            self._index_path(ref, PART).unlink(missing_ok=True)

    # --- giving up ---

    def read_seen(self, ref: Ref) -> str:
        with suppress(FileNotFoundError):
            return self._index_path(ref, SEEN).read_text(errors="replace")
        return ""

    def write_seen(self, ref: Ref, store_id: str) -> None:
        with self._lock:
            write_durably(self._index_path(ref, SEEN), store_id)

    def remove(self, ref: Ref, suffix: str, written_before_s: float) -> bool:
        """Forget an index unless it came at that time of the wall clock or later; `sweep` then removes its blobs."""
        path = self._index_path(ref, suffix)
        with self._lock, suppress(FileNotFoundError):
            if path.stat().st_mtime < written_before_s:
                path.unlink()
                if not self._index_path(ref).exists():
                    self._index_path(ref, SEEN).unlink(missing_ok=True)
                return True
        return False

    def sweep(self) -> None:
        """Remove the blobs that no index names."""
        with self._lock:
            named: dict[str, set[str]] = {}
            for suffix in ("", PART):
                for ref in self.list_refs(suffix):
                    if (encoded := self.read_index(ref, suffix)) is not None:
                        named.setdefault(ref.namespace, set()).update(one.sha256 for one in decode_index(encoded))
            for path in list(self.root.glob("namespaces/*/blobs/*")):
                if path.name not in named.get(path.parent.parent.name, ()):
                    path.unlink()
            for path in list(self.root.glob("blobs/*")):
                if not any(path.name in names for names in named.values()):
                    path.unlink()

    def clear_incoming(self) -> None:
        """Remove what an earlier life was writing."""
        shutil.rmtree(self.root / "incoming", ignore_errors=True)
        for path in list(self.root.glob("namespaces/*/indexes/.*.tmp")):
            path.unlink()

    def _find_missing(self, ref: Ref, blobs: tuple[Blob, ...]) -> list[int]:
        shared, owned = self._name_blob_directories(ref.namespace)
        return [
            position
            for position, (sha256, size_bytes) in enumerate(blobs)
            if not _find_size(owned + sha256) == size_bytes == _find_size(shared + sha256)
        ]

    def _name_blob_directories(self, namespace: str) -> tuple[str, str]:
        """Return how the paths of all blobs and of a namespace's begin. A Path for each costs more than its file."""
        return f"{self.root}/blobs/", f"{self._home(namespace)}/blobs/"

    def _home(self, namespace: str) -> Path:
        return self.root / "namespaces" / namespace

    def _index_path(self, ref: Ref, suffix: str = "") -> Path:
        return self._home(ref.namespace) / "indexes" / (ref.digest + suffix)


def _find_size(path: str) -> int | None:
    try:
        return os.stat(path).st_size
    except FileNotFoundError:
        return None
