"""Read what is to be pushed into an index: a directory of this machine, or an image of its Docker."""

from __future__ import annotations

import hashlib
import os
import posixpath
import stat
import subprocess
import tarfile
import tempfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from cloudless.core.artifacts.architectures import ARCH_LABEL, list_unfit
from cloudless.core.artifacts.encoding import CHUNK_BYTES, MODE_BITS, Blob, require_few
from cloudless.core.artifacts.index import Entry, EntryKind, Index
from cloudless.core.artifacts.saved_image import list_saved_images, write_manifest
from cloudless.errors import Conflict, NotFound, UserError

DOCKER_TIMEOUT_S = 60.0
_GZIP_HEAD = b"\x1f\x8b"
_TOP = Entry(path=".", kind=EntryKind.DIRECTORY, mode=0o755)


@dataclass(frozen=True, slots=True)
class Tree:
    """An index, and by SHA-256 a file that has each content. `left_out` says what could not be part of it."""

    index: Index
    paths: Mapping[str, Path]
    left_out: tuple[str, ...] = ()

    def read(self, blob: Blob) -> Iterator[bytes]:
        """Yield a content. Raises Conflict in place of the last chunk if the file has changed, and UserError."""
        path, checksum, left = self.paths[blob.sha256], hashlib.sha256(), blob.size_bytes
        try:
            with path.open("rb", buffering=0) as file:
                while left and (chunk := file.read(min(left, CHUNK_BYTES))):
                    checksum.update(chunk)
                    left -= len(chunk)
                    if not left and checksum.hexdigest() != blob.sha256:
                        break
                    yield chunk
        except OSError as error:
            raise _unreadable(error) from error
        if checksum.hexdigest() != blob.sha256:
            raise Conflict(f"{path} has changed while it was being pushed", hint="push again when nothing writes to it")


# --- folders ---


def read_folder(path: Path | None) -> Tree:
    """Return a directory's tree; of a file one that holds only it; of None an empty one that is root's.

    Links below `path` stay links. Raises NotFound, UserError, TooLarge.
    """
    if path is None:
        return Tree((_TOP,), {})
    entries: list[Entry] = []
    left_out: list[str] = []
    paths: dict[str, Path] = {}
    try:
        status = path.stat()
        if stat.S_ISREG(status.st_mode):
            entries.append(_TOP)
        elif not stat.S_ISDIR(status.st_mode):
            raise UserError(f"{path} is neither a directory nor a file")
        waiting = [(path.name if entries else ".", path, status)]
        while waiting:
            name, place, status = waiting.pop()
            if (entry := _read_entry(name, place, status)) is None:
                left_out.append(f"{place} is left out: it is a socket, a pipe or a device")
                continue
            entries.append(entry)
            if entry.kind is EntryKind.FILE:
                paths.setdefault(entry.sha256, place)
            elif entry.kind is EntryKind.DIRECTORY:
                below = sorted(place.iterdir(), key=lambda one: one.name, reverse=True)
                waiting += [(one.name if name == "." else f"{name}/{one.name}", one, one.lstat()) for one in below]
                require_few(len(entries) + len(waiting))
    except OSError as error:
        raise _unreadable(error) from error
    return Tree(tuple(entries), paths, tuple(left_out))


def _read_entry(name: str, place: Path, status: os.stat_result) -> Entry | None:
    mode, user, group = status.st_mode & MODE_BITS, status.st_uid, status.st_gid
    if stat.S_ISDIR(status.st_mode):
        return Entry(path=name, kind=EntryKind.DIRECTORY, mode=mode, user=user, group=group)
    if stat.S_ISLNK(status.st_mode):
        target = os.readlink(place)
        return Entry(path=name, kind=EntryKind.LINK, mode=0o777, user=user, group=group, target=target)
    if not stat.S_ISREG(status.st_mode):
        return None
    with place.open("rb", buffering=0) as file:
        sha256, size_bytes = _hash(file, lambda chunk: None)
    return Entry(
        path=name, kind=EntryKind.FILE, mode=mode, user=user, group=group, sha256=sha256, size_bytes=size_bytes
    )


def _hash(file: IO[bytes], keep: Callable[[bytes], object]) -> Blob:
    checksum, size_bytes = hashlib.sha256(), 0
    while chunk := file.read(CHUNK_BYTES // 8):
        checksum.update(chunk)
        keep(chunk)
        size_bytes += len(chunk)
    return Blob(checksum.hexdigest(), size_bytes)


def _unreadable(error: OSError) -> UserError:
    kind = NotFound if isinstance(error, FileNotFoundError) else UserError
    return kind(f"cannot read {error.filename}: {error.strerror}")


# --- images ---


def find_image_id(image: str) -> str:
    """Return what this machine's Docker calls an image. Raises NotFound, UserError."""
    command = ["docker", "image", "inspect", "--format", "{{.Id}}", image]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=DOCKER_TIMEOUT_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise UserError(f"cannot run `docker`: {error}", hint="push images where Docker has built them") from error
    if "no such image" in done.stderr.lower():
        raise NotFound(f"Docker on this machine has no image {image}", hint=f"build it: `docker build -t {image} .`")
    if done.returncode:
        raise UserError(f"Docker on this machine cannot be asked for {image}: {done.stderr.strip()}")
    return done.stdout.strip()


def read_image(image_id: str, spool: Path) -> Tree:
    """Return the tree of `docker save`, whose files are put into the directory `spool`. Raises UserError."""
    command = ["docker", "image", "save", image_id]
    try:
        with (
            tempfile.TemporaryFile() as said,
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=said) as saving,
        ):
            assert saving.stdout is not None
            try:
                tree = read_archive(saving.stdout, spool)
                saving.communicate(timeout=DOCKER_TIMEOUT_S)
            except (tarfile.TarError, subprocess.TimeoutExpired):
                tree = None
            finally:
                saving.kill()
            if saving.wait() or tree is None:
                said.seek(0)
                raise UserError(f"`docker save` has failed: {said.read().decode(errors='replace').strip()}")
    except OSError as error:
        raise _unsaved(spool, error) from error
    return tree


def choose_image(saved: Tree, spool: Path, machines: Mapping[str, str]) -> tuple[Tree, str]:
    """Return configuration and layers of the platform that most nodes have, and a warning if some have another.

    All else that `docker save` writes may differ between builds of the same image, and would have it rolled out.
    `machines` are the architectures by node. Raises ImageMissing, UserError.
    """
    images = list_saved_images(saved.index, lambda blob: b"".join(saved.read(blob)))
    image = min(images, key=lambda one: len(list_unfit(one.architecture, machines)))
    for layer, diff_id in zip(image.layers, image.diff_ids, strict=True):
        if layer.sha256 != diff_id and not next(saved.read(layer), b"").startswith(_GZIP_HEAD):
            raise UserError("a layer of the image is neither plain nor gzip", hint="build it without zstd compression")
    text = write_manifest(image.config.sha256, [layer.sha256 for layer in image.layers], [])
    manifest = Blob(hashlib.sha256(text).hexdigest(), len(text))
    try:
        (spool / "manifest.json").write_bytes(text)
    except OSError as error:
        raise _unsaved(spool, error) from error
    files = {blob.sha256: blob for blob in (image.config, *image.layers)} | {"manifest.json": manifest}
    entries = (
        Entry(path=path, kind=EntryKind.FILE, sha256=blob.sha256, size_bytes=blob.size_bytes)
        for path, blob in files.items()
    )
    tree = Tree((_TOP, *entries), {**saved.paths, manifest.sha256: spool / "manifest.json"})
    if not (unfit := list_unfit(image.architecture, machines)):
        return tree, ""
    return tree, (
        f"the image is for {image.architecture}, but node {unfit[0]} is {machines[unfit[0]]}: build it with "
        f"`--platform` (in a Compose file: `platform`), or place it by the label {ARCH_LABEL}"
    )


def _unsaved(spool: Path, error: OSError) -> UserError:
    hint = "it needs room for the whole image: TMPDIR names another place"
    return UserError(f"cannot save the image to {spool}: {error.strerror}", hint=hint)


def read_archive(archive: IO[bytes], spool: Path) -> Tree:
    """Return the tree of an image's archive, without owners, modes and order: they say nothing about the image."""
    entries: dict[str, Entry] = {}
    paths: dict[str, Path] = {}
    with tarfile.open(fileobj=archive, mode="r|", bufsize=CHUNK_BYTES // 16) as members:
        for number, member in enumerate(members):
            name = posixpath.normpath(member.name)
            if member.issym():
                entries[name] = Entry(path=name, kind=EntryKind.LINK, target=member.linkname)
            elif member.isfile() and (content := members.extractfile(member)) is not None:
                with (place := spool / str(number)).open("wb") as file:
                    sha256, size_bytes = _hash(content, file.write)
                paths[sha256] = place
                entries[name] = Entry(path=name, kind=EntryKind.FILE, sha256=sha256, size_bytes=size_bytes)
            while (name := posixpath.dirname(name)).strip("/"):
                entries[name] = Entry(path=name, kind=EntryKind.DIRECTORY, mode=0o755)
    return Tree((_TOP, *(entries[name] for name in sorted(entries))), paths)
