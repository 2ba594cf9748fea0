"""Find a suitable etcd binary and record why each other candidate was skipped.

The sources are tried in this order:

1. An explicit path, from the argument or CLOUDLESS_ETCD_BIN. If this binary is rejected, the search fails, because an
   operator's choice is never overridden.
2. PATH.
3. The cache of downloaded binaries, newest first.
4. An official release, from etcd's download site or a mirror.
5. A newer suite of the host's apt archive.

If all sources fail, EtcdNotFound lists the reasons. The official release comes before apt because apt is available only
on Debian and must first download a suite's whole package list.

For an existing data directory, `last_run` is the etcd version that last used it. Incompatible versions are skipped. An
older version is selected only if the host has no other. Binaries of the same minor version, even older ones, are
preferred to a cached newer minor version, because that upgrade is the operator's decision.

The returned binary has just been run on this host and has reported its version.
"""

from __future__ import annotations

import os
import platform
import shutil
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cloudless.errors import EtcdRefused
from cloudless.etcd import cache
from cloudless.etcd.apt_fetch import FetchFailed, fetch_by_apt
from cloudless.etcd.binary_version import NotEtcd, read_version
from cloudless.etcd.download import RESPONSE_TIMEOUT_S
from cloudless.etcd.known_releases import NoRelease, choose_release
from cloudless.etcd.progress import ProgressReporter, ignore_progress
from cloudless.etcd.release_install import fetch_best_release
from cloudless.etcd.upgrade_paths import find_incompatibility
from cloudless.etcd.version_policy import Version, VersionAssessment, VersionStatus, assess_version, is_allowed

_FETCH_HINT = "run `cloudless etcd fetch` to download etcd; "
_IMPORT_HINT = (
    "without internet access, run `cloudless etcd import FILE` to import an archive{}. Set HTTPS_PROXY to use a "
    "proxy, CLOUDLESS_ETCD_RELEASE_URL to use a mirror, or CLOUDLESS_ETCD_BIN to use your own etcd binary"
)
_SHORT_RESPONSE_TIMEOUT_S = 8.0
"""The response timeout for the official release server when apt is available as a fallback."""
_EXPLICIT_PATH_HINT = "correct CLOUDLESS_ETCD_BIN, or unset it so that etcd is found or downloaded automatically"
_DEGRADED_HINT = "; set CLOUDLESS_ALLOW_DEGRADED_ETCD=true to allow versions that are marked as degraded"


@dataclass(frozen=True, slots=True)
class SkippedSource:
    """A source that was skipped during the search, with the reason.

    `version` is None if the source had no etcd binary.
    """

    source: str
    version: Version | None
    reason: str

    def __str__(self) -> str:
        return f"{self.source}{f' ({self.version})' if self.version else ''}: {self.reason}"


@dataclass(frozen=True, slots=True)
class EtcdBinary:
    """The etcd binary that the search selected.

    `source` is where the binary was found. `refused` lists the sources that were skipped before it.
    """

    path: Path
    version: Version
    assessment: VersionAssessment
    source: str = "given"
    refused: tuple[SkippedSource, ...] = ()


class EtcdNotFound(EtcdRefused):
    """No suitable etcd binary was found.

    `refused` lists the sources in the order in which they were tried.
    """

    code = "etcd-not-found"

    def __init__(self, refused: tuple[SkippedSource, ...], hint: str = "") -> None:
        self.refused = refused
        super().__init__("no suitable etcd binary: " + "; ".join(map(str, refused)), hint=hint or _build_hint(refused))


@dataclass(frozen=True, slots=True)
class SearchOptions:
    """Options that control where to search for etcd and which versions to accept.

    `force_fetch` skips PATH and the cache. If `may_fetch` is False, the network is not used. `last_run` is the etcd
    version that last used the data directory. `report` receives the download progress.
    """

    explicit: str | None = None
    allow_degraded: bool = False
    sandbox: bool = False
    may_fetch: bool = True
    force_fetch: bool = False
    last_run: Version | None = None
    environ: Mapping[str, str] = field(default_factory=lambda: os.environ)
    report: ProgressReporter = ignore_progress


@dataclass(frozen=True, slots=True)
class _Candidate:
    """A source that may provide an etcd binary.

    `obtain` returns the path of the binary, or raises NotEtcd or FetchFailed.
    """

    source: str
    obtain: Callable[[], Path]
    local: bool = True


def find(search: SearchOptions | None = None) -> EtcdBinary:
    """Return the first etcd binary that the version policy allows.

    This function blocks for seconds, or for minutes if it downloads etcd. Raises EtcdNotFound.
    """
    search = search or SearchOptions()
    refused: list[SkippedSource] = []
    older: list[EtcdBinary] = []
    for candidate in _candidates(search):
        if older and not candidate.local:
            break
        binary = _try_candidate(candidate, search, refused)
        if binary and search.last_run is not None and binary.version < search.last_run:
            older.append(binary)
        elif binary and not _is_needless_minor_upgrade(binary, older, search.last_run):
            return binary
    if older:
        return max(older, key=lambda binary: binary.version)
    raise EtcdNotFound(tuple(refused))


def _is_needless_minor_upgrade(binary: EtcdBinary, older: list[EtcdBinary], last_run: Version | None) -> bool:
    if last_run is None or binary.version.minor == last_run.minor:
        return False
    return any(other.version.minor == last_run.minor for other in older)


def _candidates(search: SearchOptions) -> Iterator[_Candidate]:
    explicit = search.explicit or search.environ.get("CLOUDLESS_ETCD_BIN")
    if explicit:
        yield _Candidate(f"explicit path {explicit}", lambda: Path(explicit))
        return
    if not search.force_fetch:
        yield from _local_candidates(search)
    if search.may_fetch or search.force_fetch:
        yield from _fetch_candidates(search)


def _local_candidates(search: SearchOptions) -> Iterator[_Candidate]:
    on_path = shutil.which("etcd", path=search.environ.get("PATH"))
    yield _Candidate(f"PATH {on_path}", lambda: Path(on_path)) if on_path else _missing_candidate("PATH", "has no etcd")
    entries = cache.list_all_cached(search.environ)
    if (last := search.last_run) is not None:
        entries = tuple(sorted(entries, key=lambda entry: (entry[0].major, entry[0].minor) != (last.major, last.minor)))
    for _, path in entries:
        yield _Candidate(f"cache {path}", lambda path=path: path)  # type: ignore[misc]
    if not entries:
        yield _missing_candidate("cache", "empty")


def _fetch_candidates(search: SearchOptions) -> Iterator[_Candidate]:
    def from_release() -> Path:
        root = cache.get_writable_root(search.environ)
        response_timeout_s = _SHORT_RESPONSE_TIMEOUT_S if shutil.which("apt-get") else RESPONSE_TIMEOUT_S
        return fetch_best_release(
            root, search.environ, last_run=search.last_run, report=search.report, response_timeout_s=response_timeout_s
        )[0]

    yield _Candidate("release", from_release, local=False)
    yield _Candidate(
        "apt", lambda: fetch_by_apt(cache.get_writable_root(search.environ), report=search.report)[0], local=False
    )


def _missing_candidate(source: str, reason: str) -> _Candidate:
    def obtain() -> Path:
        raise NotEtcd(reason)

    return _Candidate(source, obtain)


def _try_candidate(candidate: _Candidate, search: SearchOptions, refused: list[SkippedSource]) -> EtcdBinary | None:
    try:
        path = candidate.obtain()
        version = read_version(path)
    except (NotEtcd, FetchFailed, cache.CacheUnavailable) as error:
        refused.append(SkippedSource(candidate.source, None, str(error)))
        return None
    assessment = assess_version(version)
    incompatibility = find_incompatibility(search.last_run, version) if search.last_run is not None else ""
    if incompatibility:
        refused.append(
            SkippedSource(candidate.source, version, f"cannot replace etcd {search.last_run}: {incompatibility}")
        )
    elif is_allowed(assessment, search.allow_degraded, search.sandbox):
        return EtcdBinary(path.absolute(), version, assessment, candidate.source, tuple(refused))
    else:
        label = "refused" if assessment.verdict is VersionStatus.REFUSED else assessment.verdict.value
        refused.append(SkippedSource(candidate.source, version, f"{label}: {assessment.reason}"))
    return None


def _build_hint(refused: tuple[SkippedSource, ...]) -> str:
    if len(refused) == 1 and refused[0].source.startswith("explicit"):
        hint = _EXPLICIT_PATH_HINT
    else:
        try:
            hint = _IMPORT_HINT.format(f" such as {choose_release(platform.machine()).address()}")
        except NoRelease:
            hint = _IMPORT_HINT.format("")
        if not any(refusal.source == "release" for refusal in refused):
            hint = _FETCH_HINT + hint
    return hint + _DEGRADED_HINT * any(refusal.reason.startswith("degraded") for refusal in refused)
