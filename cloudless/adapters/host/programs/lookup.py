"""Find the binary of Caddy or restic, preferably of the tested version. If no binary is usable, report the reason.

The following sources are tried in order:

1. CLOUDLESS_<NAME>_BIN. An unusable binary is an error, because an operator's explicit choice is never overridden.
2. The tested version or a newer patch release, on PATH or in the download cache. The newest one is used.
3. The tested version, downloaded from its official URL or from a mirror.
4. Another supported version, on PATH or in the download cache.
5. A version that has failed on this host.

If no source works, HostNotReady lists all of the failures. A binary is returned only after it has run on this host and
printed its version.
"""

from __future__ import annotations

import math
import platform
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from cloudless.adapters.host.programs.download import Release, fetch
from cloudless.errors import HostNotReady
from cloudless.etcd import cache
from cloudless.etcd.download import DownloadFailed
from cloudless.etcd.progress import ProgressReporter

_VERSION_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Program:
    """A program that cloudless downloads on demand. `title` is its name in messages."""

    title: str
    tested_version: str
    oldest_version: str
    releases: Sequence[Release]
    releases_page: str
    parse_version_output: Callable[[bytes], str]
    download_timeout_s: float = math.inf
    failed_version: str = ""

    @property
    def name(self) -> str:
        return self.title.lower()

    @property
    def binary_variable(self) -> str:
        return f"CLOUDLESS_{self.title.upper()}_BIN"

    @property
    def mirror_variable(self) -> str:
        return f"CLOUDLESS_{self.title.upper()}_RELEASE_URL"


def find_program(program: Program, environ: Mapping[str, str], report: ProgressReporter) -> Path:
    """Return the path of the best usable binary. Raises HostNotReady if there is none.

    This call blocks, and can take minutes if the program has to be downloaded.
    """
    if configured := environ.get(program.binary_variable):
        _, problem = check_binary(program, Path(configured))
        if problem:
            raise HostNotReady(
                problem,
                hint=f"set {program.binary_variable} to a valid {program.title} binary, or unset the variable so that "
                f"cloudless finds or downloads {program.title}",
            )
        return Path(configured).absolute()
    problems: list[str] = []
    usable = list(_list_usable(program, _list_installed(program, environ), problems))
    if not any(is_tested_or_patched(version, program.tested_version) for version, _ in usable):
        downloads = _download_releases(program, environ, report, problems)
        usable += islice(_list_usable(program, downloads, problems), 1)
    if usable:
        _, path = max(usable, key=lambda binary: _rank(program, binary[0]))
        return path.absolute()
    raise HostNotReady(
        f"no usable {program.title} binary was found: " + "; ".join(dict.fromkeys(problems)),
        hint=f"if this host has no internet access, install {program.title} {program.tested_version} from "
        f"{program.releases_page} as /usr/local/bin/{program.name}, or set {program.binary_variable} to the path of a "
        f"{program.title} binary. To download through a proxy, set HTTPS_PROXY; to use a mirror, set "
        f"{program.mirror_variable}",
    )


def is_tested_or_patched(version: str, tested_version: str) -> bool:
    numbers, tested = _parse_version(version), _parse_version(tested_version)
    return numbers[:2] == tested[:2] and numbers >= tested


def is_newer(version: str, other: str) -> bool:
    return _parse_version(version) > _parse_version(other)


def _rank(program: Program, version: str) -> tuple[bool, bool, list[int]]:
    is_tested = is_tested_or_patched(version, program.tested_version)
    return version != program.failed_version, is_tested, _parse_version(version)


def _list_usable(program: Program, paths: Iterator[Path], problems: list[str]) -> Iterator[tuple[str, Path]]:
    for path in paths:
        version, problem = check_binary(program, path)
        if problem:
            problems.append(problem)
        else:
            yield version, path


def _list_installed(program: Program, environ: Mapping[str, str]) -> Iterator[Path]:
    if on_path := shutil.which(program.name, path=environ.get("PATH")):
        yield Path(on_path)
    roots = [] if environ.get("XDG_CACHE_HOME") else [cache.SYSTEM_ROOT]
    with suppress(cache.CacheUnavailable):
        roots.append(cache.default_root(environ))
    for root in roots:
        with suppress(OSError):
            cached = root.with_name(program.name).glob(f"*/{program.name}")
            yield from sorted(cached, key=lambda path: _parse_version(path.parent.name), reverse=True)


def _download_releases(
    program: Program, environ: Mapping[str, str], report: ProgressReporter, problems: list[str]
) -> Iterator[Path]:
    compatible = [release for release in program.releases if platform.machine() in release.machines]
    if not compatible:
        problems.append(f"no {program.title} download is available for the {platform.machine()} architecture")
    for release in compatible:
        try:
            root = cache.get_writable_root(environ).with_name(program.name)
            mirror = environ.get(program.mirror_variable, "")
            yield fetch(program.title, release, root, mirror, report, program.download_timeout_s)
        except (DownloadFailed, cache.CacheUnavailable) as error:
            problems.append(str(error))


def check_binary(program: Program, path: Path) -> tuple[str, str]:
    """Return the version of a binary, and the reason why the binary is unusable or "" if it is usable."""
    try:
        result = subprocess.run(
            [path.absolute(), "version"], capture_output=True, timeout=_VERSION_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return "", f"cannot run {path}: {getattr(error, 'strerror', 'the command timed out')}"
    version = program.parse_version_output(result.stdout)
    if not version:
        return "", f"the binary {path} did not report a {program.title} version number"
    if _parse_version(version) < _parse_version(program.oldest_version):
        return (
            version,
            f"the {program.title} binary {path} has version {version}, but "
            f"version {program.oldest_version} or newer is required",
        )
    return version, ""


def _parse_version(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]
