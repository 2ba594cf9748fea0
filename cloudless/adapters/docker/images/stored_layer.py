"""Read a layer of a pushed image in a format that every Docker version loads, and verify its diff ID.

A layer is stored uncompressed, as gzip, or as one zstd frame that states its content size. Docker before version 23
cannot read zstd, so such a layer is decompressed here.
"""

from __future__ import annotations

import hashlib
import tarfile
import zlib
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from typing import NoReturn

from cloudless.core.artifacts.docker_save_archive import ZSTD_MAGIC
from cloudless.core.artifacts.index_encoding import CHUNK_BYTES, DIGEST_PATTERN, SIZE_BYTES_MAX, Blob
from cloudless.errors import ImageMissing
from cloudless.ports import ArtifactProvider

_GZIP = 16 + zlib.MAX_WBITS
_GZIP_SIZE_BYTES = 4
_GZIP_RATIO_MAX = 1032
_ZSTD_HEADER_BYTES_MAX = 18
_ZSTD_WINDOW_BYTES_MAX = 8 << 20
_PLAIN_CHUNK_BYTES = 256 << 10
"""A chunk of this size stays in the CPU cache while it is hashed and sent."""


class StoredLayer:
    """A blob and the diff ID that an image claims for it. The methods block, and raise ExecutorError."""

    def __init__(self, artifacts: ArtifactProvider, blob: Blob, diff_id: str) -> None:
        self._artifacts = artifacts
        self._blob = blob
        self._diff_id = diff_id

    @cached_property
    def content(self) -> Blob:
        """The hash and size of the data that `read` yields."""
        header = b""
        with suppress(FileNotFoundError), self._artifacts.blob_path(self._blob.sha256).open("rb") as file:
            header = file.read(_ZSTD_HEADER_BYTES_MAX)
        if self._blob.sha256 == self._diff_id or not header.startswith(ZSTD_MAGIC):
            return self._blob
        import zstandard

        with suppress(zstandard.ZstdError):
            size_bytes = zstandard.frame_content_size(header)
            if 0 <= size_bytes <= SIZE_BYTES_MAX and DIGEST_PATTERN.fullmatch(self._diff_id):
                return Blob(self._diff_id, size_bytes)
        self._reject()

    def measure_unpacked(self) -> int:
        """Return the size of the tar archive. For gzip, this is an estimate from the last member's trailer."""
        if self.content.sha256 == self._diff_id:
            return self.content.size_bytes
        with self._artifacts.blob_path(self._blob.sha256).open("rb") as file:
            file.seek(max(0, self._blob.size_bytes - _GZIP_SIZE_BYTES))
            size_bytes = int.from_bytes(file.read(), "little")
        return max(self._blob.size_bytes, min(size_bytes, _GZIP_RATIO_MAX * self._blob.size_bytes))

    def read(self) -> Iterator[bytes]:
        """Yield the layer. Chunks can be empty. The layer is verified only when the iterator has ended."""
        chunks = self._artifacts.read_blob(self._blob)
        if self._blob.sha256 == self._diff_id:
            self._verify(self._blob)
            return chunks
        return self._read_gzip(chunks) if self.content == self._blob else self._read_zstd()

    def _read_zstd(self) -> Iterator[bytes]:
        """The diff ID covers all data that Docker receives, so the blob's own hash is checked only after an error."""
        import zstandard

        path = self._artifacts.blob_path(self._blob.sha256)
        decompressor = zstandard.ZstdDecompressor(max_window_size=_ZSTD_WINDOW_BYTES_MAX)
        checksum, size_bytes = hashlib.sha256(), 0
        with suppress(zstandard.ZstdError, FileNotFoundError), path.open("rb", buffering=0) as file:
            for plain in decompressor.read_to_iter(file, _PLAIN_CHUNK_BYTES, _PLAIN_CHUNK_BYTES):
                checksum.update(plain)
                size_bytes += len(plain)
                if size_bytes > self.content.size_bytes:  # Docker would read the excess as further files.
                    break
                yield plain
        self._verify(Blob(checksum.hexdigest() if size_bytes == self.content.size_bytes else "", size_bytes))

    def _read_gzip(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        """The gzip stream may have several members."""
        checksum, unpacker, size_bytes = hashlib.sha256(), zlib.decompressobj(_GZIP), 0
        try:
            for chunk in chunks:
                yield chunk
                rest = chunk
                while rest:
                    unpacker = zlib.decompressobj(_GZIP) if unpacker.eof else unpacker
                    checksum.update(plain := unpacker.decompress(rest, 8 * CHUNK_BYTES))
                    rest = unpacker.unused_data if unpacker.eof else unpacker.unconsumed_tail
                    size_bytes += len(plain)
                if size_bytes > SIZE_BYTES_MAX:
                    self._reject()
        except zlib.error:
            self._reject()
        self._verify(Blob(checksum.hexdigest(), size_bytes))

    def _verify(self, plain: Blob) -> None:
        # Docker identifies a stack of layers by the hash of a short text that lists their diff IDs. A layer that
        # consists of that text would grant access to the stack. A real layer is a tar archive, which is longer.
        if plain.sha256 != self._diff_id or 0 < plain.size_bytes < tarfile.BLOCKSIZE:
            self._reject()

    def _reject(self) -> NoReturn:
        # If only this node's copy is damaged, reading it to the end deletes it and raises TemporaryError.
        deque(self._artifacts.read_blob(self._blob), maxlen=0)
        raise ImageMissing(
            "cannot verify the digest of an image layer: it is corrupt or uses an unsupported compression format",
            hint="build the image with gzip compression, and push it again",
        )
