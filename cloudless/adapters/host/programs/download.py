"""Download a release of a program into the cache at `<root>/<version>/<program>`.

The binary is installed atomically, and the archive's checksum is verified before it is unpacked. A lock ensures that
concurrent processes download a release only once.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tarfile
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from cloudless.adapters.host.durable_files import atomic_writer
from cloudless.etcd import cache
from cloudless.etcd.download import DownloadFailed, download
from cloudless.etcd.progress import ProgressReporter


@dataclass(frozen=True, slots=True)
class Release:
    """A release archive: a .tar.gz file that contains the binary, or the binary as a .bz2 file.

    `machines` lists the supported values of `uname -m`. `checksum` has the form ALGORITHM:HEX.
    """

    version: str
    machines: tuple[str, ...]
    url: str
    checksum: str

    @property
    def file_name(self) -> str:
        return self.url.rpartition("/")[2]


def fetch(title: str, release: Release, root: Path, mirror: str, report: ProgressReporter, timeout_s: float) -> Path:
    """Download a release of the program `title` unless it is already cached, and return the path of the binary.

    A `mirror` must serve the archive under its original file name. Raises DownloadFailed or CacheUnavailable.
    """
    program, archive = root / release.version / title.lower(), root / f".{release.file_name}"
    url = f"{mirror.rstrip('/')}/{release.file_name}" if mirror else release.url
    with cache.locked(root):
        try:
            if not program.exists():
                download(url, archive, report, f"downloading {title} {release.version}", timeout_s=timeout_s)
                _check(archive, release)
                _unpack(archive, program)
                archive.unlink()
        except OSError as error:
            raise cache.CacheUnavailable(f"{root} cannot be written: {error.strerror}") from error
    return program


def _check(archive: Path, release: Release) -> None:
    algorithm, _, expected = release.checksum.partition(":")
    with archive.open("rb") as file:
        actual = hashlib.file_digest(file, algorithm).hexdigest()
    if actual != expected:
        archive.unlink()
        raise DownloadFailed(f"the checksum of the download {release.file_name} does not match the published checksum")


def _unpack(archive: Path, program: Path) -> None:
    program.parent.mkdir(exist_ok=True)
    program.parent.chmod(0o755)
    if archive.suffix == ".bz2":
        try:
            import bz2
        except ImportError as error:
            raise DownloadFailed(f"cannot unpack {program.name} because this Python lacks the bz2 module") from error

        with bz2.open(archive) as binary:
            install_binary(binary, program)
        return
    with tarfile.open(archive, "r|gz") as files:
        for member in files:
            if member.name == program.name and (packed := files.extractfile(member)):
                install_binary(packed, program)
                return
    raise DownloadFailed(f"{archive.name} does not contain a {program.name} binary")


def install_binary(binary: IO[bytes], program: Path) -> None:
    with atomic_writer(program) as file:
        shutil.copyfileobj(binary, file)
        os.fchmod(file.fileno(), 0o755)
