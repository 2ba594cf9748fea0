"""Find or download a restic binary, preferably of the tested version. The official binaries are statically linked."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from cloudless.adapters.host.programs.download import Release
from cloudless.adapters.host.programs.lookup import Program, find_program
from cloudless.errors import HostNotReady, ToolMissing
from cloudless.etcd.progress import ProgressReporter, ignore_progress

TESTED_VERSION = "0.18.1"
OLDEST_VERSION = "0.18.0"
"""The first version whose `check` command reports damaged packs as JSON."""
DOWNLOAD_TIMEOUT_S = 180.0
"""The next lookup resumes a download that has exceeded this limit."""
_RELEASES_PAGE = "github.com/restic/restic/releases"


def _build_release(architecture: str, machine: str, sha256: str) -> Release:
    url = f"https://{_RELEASES_PAGE}/download/v{TESTED_VERSION}/restic_{TESTED_VERSION}_linux_{architecture}.bz2"
    return Release(TESTED_VERSION, (machine,), url, f"sha256:{sha256}")


RELEASES = (
    _build_release("amd64", "x86_64", "680838f19d67151adba227e1570cdd8af12c19cf1735783ed1ba928bc41f363d"),
    _build_release("arm64", "aarch64", "87f53fddde38764095e9c058a3b31834052c37e5826d2acf34e18923c006bd45"),
)


def find_restic(
    environ: Mapping[str, str] = os.environ,
    report: ProgressReporter = ignore_progress,
    releases: Sequence[Release] = RELEASES,
) -> Path:
    """Return the path of the best usable restic binary. Raises ToolMissing if there is none.

    This call blocks, and can take minutes if restic has to be downloaded.
    """
    restic = Program(
        title="restic",
        tested_version=TESTED_VERSION,
        oldest_version=OLDEST_VERSION,
        releases=releases,
        releases_page=_RELEASES_PAGE,
        parse_version_output=_parse_version_output,
        download_timeout_s=DOWNLOAD_TIMEOUT_S,
    )
    try:
        return find_program(restic, environ, report)
    except HostNotReady as error:
        raise ToolMissing(error.message, hint=error.hint) from error


def _parse_version_output(output: bytes) -> str:
    match = re.match(rb"restic (\d+\.\d+\.\d+)", output)
    return match[1].decode() if match else ""
