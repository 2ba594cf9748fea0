"""Compress image layers with zstd. The result depends neither on the number of threads nor on the size of the reads."""

from __future__ import annotations

import hashlib
import os
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import IO, Any

from cloudless.client.operations.artifacts.artifact_index import Tree, hash_stream
from cloudless.client.operations.artifacts.image_export import ExportedImage, KnownLayers, build_spool_error
from cloudless.core.artifacts.index_encoding import Blob
from cloudless.errors import UserError

ZSTD_LEVEL = 3
"""Level 1 takes 40% less CPU time, but makes the upload 15% larger, which matters more on a laptop's link."""
THREADS_MAX = 4
_GZIP_MAGIC = b"\x1f\x8b"
_FOREIGN_WINDOW_BYTES_MAX = 1 << 30


def compress_layer(source: Path, size_bytes: int) -> tuple[Blob, Path]:
    """Replace a file with one zstd frame. Raises UserError."""
    target = source.with_suffix(".zst")
    try:
        with source.open("rb") as plain:
            blob = _write_frame(plain, size_bytes, target)
        source.unlink()
    except OSError as error:
        raise build_spool_error(source.parent, error) from error
    return blob, target


def compress_stream(plain: IO[bytes], size_bytes: int, target: Path) -> tuple[str, Blob]:
    """Write a layer as one zstd frame, and return its diff ID and the written blob. Raises OSError."""
    checksum = hashlib.sha256()

    def read(size: int) -> bytes:
        checksum.update(chunk := plain.read(size))
        return chunk

    blob = _write_frame(SimpleNamespace(read=read), size_bytes, target)
    return checksum.hexdigest(), blob


def unpack_zstd_layers(exported: ExportedImage, spool: Path) -> ExportedImage:
    """Decompress the layers that Docker has exported as zstd, so that they are uploaded like uncompressed layers.

    Nodes read only a single frame with a content size and a small window, which other tools do not produce. Raises
    UserError.
    """
    image, tree = exported.image, Tree((), exported.paths)
    unpacked: dict[str, Blob] = {}
    for layer, diff_id in dict(zip(image.layers, image.diff_ids, strict=True)).items():
        is_compressed = layer.sha256 != diff_id and layer.sha256 in tree.paths
        if is_compressed and not next(tree.read(layer), b"").startswith(_GZIP_MAGIC):
            unpacked[layer.sha256] = _decompress_layer(tree.paths[layer.sha256], diff_id, spool)
    paths = {blob.sha256: spool / blob.sha256 for blob in unpacked.values()}
    return ExportedImage(KnownLayers(by_digest=unpacked).apply_to(image), {**exported.paths, **paths})


def _decompress_layer(source: Path, diff_id: str, spool: Path) -> Blob:
    """Write a zstd layer to a file in `spool` that is named after its diff ID."""
    import zstandard

    decompressor = zstandard.ZstdDecompressor(max_window_size=_FOREIGN_WINDOW_BYTES_MAX)
    target = source.with_suffix(".tar")
    try:
        with suppress(zstandard.ZstdError), source.open("rb") as packed, target.open("wb") as file:
            blob = hash_stream(decompressor.stream_reader(packed, read_across_frames=True), file.write)
            if blob.sha256 == diff_id:
                target.replace(spool / blob.sha256)
                return blob
    except OSError as error:
        raise build_spool_error(spool, error) from error
    raise UserError(
        f"image layer {diff_id[:12]} is damaged, or is compressed with neither gzip nor zstd",
        hint="pull or build the image again",
    )


def _write_frame(plain: Any, size_bytes: int, target: Path) -> Blob:
    import zstandard

    compressor = zstandard.ZstdCompressor(level=ZSTD_LEVEL, threads=min(os.cpu_count() or 1, THREADS_MAX))
    with target.open("wb") as file:
        return hash_stream(compressor.stream_reader(plain, size=size_bytes), file.write)
