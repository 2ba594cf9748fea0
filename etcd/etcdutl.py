"""Find `etcdutl`, the etcd tool for data directories and snapshots.

Not every etcd package includes this tool. The search checks the directory of the etcd binary, then PATH, and then the
cache. The tool must have the same minor version as etcd, because etcd has to read its output. It must also support
`--bump-revision` for restores.
"""

from __future__ import annotations

import os
import platform
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

from cloudless.errors import ToolMissing
from cloudless.etcd import cache
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.etcd.known_releases import NoRelease, find_architecture
from cloudless.etcd.version_policy import Version

_TIMEOUT_S = 60.0
_BUMP_REVISION_FLAG = "--bump-revision"


def find_etcdutl(binary: EtcdBinary, environ: Mapping[str, str] | None = None) -> Path:
    """Return the path of an etcdutl that is compatible with the etcd binary.

    Raises ToolMissing with a list of the skipped candidates.
    """
    skipped: list[str] = []
    for path in dict.fromkeys(_candidates(binary, os.environ if environ is None else environ)):
        try:
            reason = _find_rejection_reason(path, binary.version)
        except subprocess.TimeoutExpired as error:
            raise ToolMissing(
                f"{path} did not respond within {_TIMEOUT_S:g} s", hint="the host may be overloaded, so try again later"
            ) from error
        if not reason:
            return path
        skipped.append(f"{path}: {reason}")
    raise ToolMissing(
        f"no etcdutl for etcd {binary.version} was found" + (f" ({'; '.join(skipped)})" if skipped else ""),
        hint=f"backups and restores require etcdutl. Run `cloudless etcd fetch --version {binary.version}` to "
        "download it. Without internet access, copy the archive from "
        "https://github.com/etcd-io/etcd/releases and run `cloudless etcd import "
        f"etcd-v{binary.version}-linux-{_architecture()}.tar.gz`. Alternatively, install the etcd client "
        "tools (Debian: etcd-client)",
    )


def _architecture() -> str:
    try:
        return find_architecture(platform.machine())
    except NoRelease:
        return platform.machine()


def _candidates(binary: EtcdBinary, environ: Mapping[str, str]) -> Iterator[Path]:
    for etcd in (binary.path, binary.path.resolve()):
        if (sibling := etcd.with_name("etcdutl")).is_file():
            yield sibling
    on_path = shutil.which("etcdutl", path=environ.get("PATH"))
    if on_path:
        yield Path(on_path).absolute()
    entries = cache.list_all_cached(environ)
    yield from (tool for _, path in entries if (tool := path.with_name("etcdutl")).is_file())


def _find_rejection_reason(path: Path, etcd_version: Version) -> str:
    output = _run(path, "version")
    match = re.search(r"etcdutl version: (\S+)", output)
    if match is None:
        return "the file cannot be run or does not report a version"
    version = Version.parse(match[1])
    if (version.major, version.minor) != (etcd_version.major, etcd_version.minor):
        return f"its version is {version}"
    if _BUMP_REVISION_FLAG not in _run(path, "snapshot", "restore", "--help"):
        return f"version {version} does not support {_BUMP_REVISION_FLAG}"
    return ""


def _run(path: Path, *arguments: str) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCD")}
    try:
        result = subprocess.run(
            [str(path), *arguments],
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_TIMEOUT_S,
            check=False,
            env=environment,
            stdin=subprocess.DEVNULL,
        )
    except OSError:
        return ""
    return result.stdout + result.stderr
