"""Download a release of Caddy into the cache: `<root>/<version>/caddy`, complete or absent.

Nothing is unpacked before its checksum is the known one. Processes that fetch at once do the work once.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tarfile
from pathlib import Path

from cloudless.adapters.caddy.releases import Release
from cloudless.adapters.host.durable import replacing
from etcd import cache
from etcd.download import DownloadFailed, download
from etcd.progress import Report


def fetch(release: Release, root: Path, mirror: str, report: Report) -> Path:
    """Return the release's program. A `mirror` has the archive by its name. Raises DownloadFailed, CacheUnavailable."""
    program, archive = root / release.version / "caddy", root / f".{release.file_name}"
    url = f"{mirror.rstrip('/')}/{release.file_name}" if mirror else release.url
    with cache.locked(root):
        try:
            if not program.exists():
                download(url, archive, report, f"downloading Caddy {release.version}")
                _check(archive, release)
                _unpack(archive, program)
                archive.unlink()
        except OSError as error:
            raise cache.CacheUnavailable(f"{root} cannot be written: {error.strerror}") from error
    return program


def _check(archive: Path, release: Release) -> None:
    algorithm, _, known = release.checksum.partition(":")
    with archive.open("rb") as file:
        found = hashlib.file_digest(file, algorithm).hexdigest()
    if found != known:
        archive.unlink()
        raise DownloadFailed(f"{release.file_name} does not have the checksum that it was released with")


def _unpack(archive: Path, program: Path) -> None:
    program.parent.mkdir(exist_ok=True)
    program.parent.chmod(0o755)
    with tarfile.open(archive, "r|gz") as files:
        for member in files:
            if member.name == "caddy" and (packed := files.extractfile(member)):
                with replacing(program) as file:
                    shutil.copyfileobj(packed, file)
                    os.fchmod(file.fileno(), 0o755)
                return
    raise DownloadFailed(f"{archive.name} has no program called caddy")
