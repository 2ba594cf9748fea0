"""Find or download a Caddy binary, preferably of the tested version."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.caddy.releases import RELEASES
from cloudless.adapters.caddy.versions import OLDEST_VERSION, TESTED_VERSION, parse_version_output
from cloudless.adapters.host.programs.download import Release
from cloudless.adapters.host.programs.lookup import Program, check_binary, find_program
from cloudless.etcd.progress import ProgressReporter, ignore_progress

_CADDY = Program(
    title="Caddy",
    tested_version=TESTED_VERSION,
    oldest_version=OLDEST_VERSION,
    releases=RELEASES,
    releases_page="github.com/caddyserver/caddy/releases",
    parse_version_output=parse_version_output,
)


def find_caddy(
    environ: Mapping[str, str] = os.environ,
    report: ProgressReporter = ignore_progress,
    releases: Sequence[Release] = RELEASES,
    failed_version: str = "",
) -> Path:
    """Return the path of the best usable Caddy binary. Raises HostNotReady if there is none.

    This call blocks, and can take minutes if Caddy has to be downloaded.
    """
    return find_program(replace(_CADDY, releases=releases, failed_version=failed_version), environ, report)


def read_binary_version(path: Path) -> str:
    """Return the version of a Caddy binary, or "" if it does not run. This call blocks."""
    version, _ = check_binary(_CADDY, path)
    return version
