"""Export a whole image with `docker save`. It is used for large changes, and if Docker cannot push to loopback."""

from __future__ import annotations

import posixpath
import re
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import IO, Any

from cloudless.client.environment import copy_environment
from cloudless.client.operations.artifacts.artifact_index import ROOT_ENTRY, Tree, hash_stream
from cloudless.client.operations.artifacts.image_export import (
    DOCKER_TIMEOUT_S,
    ExportedImage,
    KnownLayers,
    build_spool_error,
    format_image,
    select_platform,
)
from cloudless.client.operations.artifacts.layer_compression import compress_stream, unpack_zstd_layers
from cloudless.client.transport import cancellation
from cloudless.core.artifacts.cpu_architectures import list_platforms
from cloudless.core.artifacts.docker_save_archive import list_saved_images
from cloudless.core.artifacts.file_index import Entry, EntryKind
from cloudless.core.artifacts.index_encoding import CHUNK_BYTES, Blob
from cloudless.errors import UserError

_MISSING_PLATFORM = re.compile(r"content digest \S+ not found|no match for platform")
_UNSUPPORTED_PLATFORM = re.compile(r"no suitable export target|unknown flag|requires API version")
"""Matches the errors for a platform that was not pulled, and for a Docker version without `--platform`."""


def export_whole_image(
    image_id: str, known: KnownLayers, spool: Path, machines: Mapping[str, str], has_zstd: bool = False
) -> ExportedImage:
    """Export an image to the `spool` directory. Raises ImageMissing or UserError.

    If all layers are new, they are compressed while Docker writes them. Otherwise they are compressed later, because a
    known layer can be recognized only after it has been read.
    """
    compressed: dict[str, Blob] | None = {} if has_zstd and not known else None
    exported = choose_image(read_image(image_id, spool, machines, compressed), known, machines)
    exported = unpack_zstd_layers(exported, spool)
    return replace(exported, image=KnownLayers(by_digest=compressed or {}).apply_to(exported.image))


def choose_image(saved: Tree, known: KnownLayers, machines: Mapping[str, str]) -> ExportedImage:
    """Select the platform that most nodes use, and replace its layers with the `known` layers. Raises ImageMissing."""
    image = select_platform(list_saved_images(saved.index, lambda blob: b"".join(saved.read(blob))), machines)
    return ExportedImage(known.apply_to(image), saved.paths)


def read_image(
    image_id: str, spool: Path, machines: Mapping[str, str], compressed: dict[str, Blob] | None = None
) -> Tree:
    """Export a Docker image and return its file tree. The output of `docker save` is extracted into the `spool`
    directory. `machines` maps each node to its architecture. Raises UserError.

    The containerd image store fails to export a multi-platform image if this machine's platform was not pulled. In that
    case, the platforms of the nodes are requested explicitly, and then the platform that was pulled.
    """
    try:
        return _save_image(image_id, spool, compressed)
    except UserError as error:
        if not _MISSING_PLATFORM.search(error.message):
            raise
        pulled = format_image(image_id, "{{.Os}}/{{.Architecture}}/{{.Variant}}").rstrip("/")
        for platform in dict.fromkeys((*list_platforms(machines), pulled)):
            try:
                return _save_image(image_id, spool, compressed, f"--platform={platform}")
            except UserError as retry_error:
                if not _UNSUPPORTED_PLATFORM.search(retry_error.message):
                    raise
        raise UserError(
            error.message,
            hint="Docker cannot export an image that was pulled only for another platform; upgrade to Docker 28 or "
            "later, or also run `docker pull` for this machine's platform",
        ) from error


def _save_image(image_id: str, spool: Path, compressed: dict[str, Blob] | None, *options: str) -> Tree:
    command = ["docker", "image", "save", *options, image_id]
    try:
        with (
            tempfile.TemporaryFile() as stderr_file,
            subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=stderr_file, env=copy_environment()
            ) as process,
            cancellation.on_cancel(process.kill),
        ):
            assert process.stdout is not None
            _enlarge_pipe(process.stdout)
            try:
                tree = read_archive(process.stdout, spool, compressed)
                process.communicate(timeout=DOCKER_TIMEOUT_S)
            except (tarfile.TarError, subprocess.TimeoutExpired):
                tree = None
            finally:
                process.kill()
            cancellation.raise_if_canceled()
            if process.wait() or tree is None:
                stderr_file.seek(0)
                raise UserError(f"`docker save` failed: {stderr_file.read().decode(errors='replace').strip()}")
    except OSError as error:
        raise build_spool_error(spool, error) from error
    return tree


def _enlarge_pipe(pipe: IO[bytes]) -> None:
    """Let Docker write while this process hashes. Unlike `pipesize`, this tolerates the user's limit for pipes."""
    if sys.platform == "linux":
        import fcntl

        with suppress(OSError):
            fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, CHUNK_BYTES)


def read_archive(archive: IO[bytes], spool: Path, compressed: dict[str, Blob] | None = None) -> Tree:
    """Return the file tree of an image archive.

    File owners, modes and order are ignored, because they do not affect the image. With `compressed`,
    uncompressed layers are stored as zstd, and their blobs are added to it by diff ID.
    """
    entries: dict[str, Entry] = {}
    paths: dict[str, Path] = {}
    with tarfile.open(fileobj=archive, mode="r|", bufsize=CHUNK_BYTES // 16) as members:
        for number, member in enumerate(members):
            name = posixpath.normpath(member.name)
            if member.issym():
                entries[name] = Entry(path=name, kind=EntryKind.LINK, target=member.linkname)
            elif member.isfile() and (content := members.extractfile(member)) is not None:
                local_path = spool / str(number)
                if compressed is not None and _is_tar(content):
                    sha256, blob = compress_stream(content, member.size, local_path)
                    compressed[sha256] = blob
                else:
                    with local_path.open("wb") as file:
                        sha256, _ = blob = hash_stream(content, file.write)
                paths[blob.sha256] = local_path
                entries[name] = Entry(path=name, kind=EntryKind.FILE, sha256=sha256, size_bytes=member.size)
            while (name := posixpath.dirname(name)).strip("/"):
                entries[name] = Entry(path=name, kind=EntryKind.DIRECTORY, mode=0o755)
    return Tree((ROOT_ENTRY, *(entries[name] for name in sorted(entries))), paths)


def _is_tar(content: Any) -> bool:
    with suppress(tarfile.HeaderError):
        tarfile.TarInfo.frombuf(content.peek(tarfile.BLOCKSIZE)[: tarfile.BLOCKSIZE], "utf-8", "replace")
        return True
    return False
