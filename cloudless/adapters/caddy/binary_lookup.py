"""Find or download a Caddy binary, preferably of the tested version."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from cloudless.adapters.caddy.releases import RELEASES
from cloudless.adapters.caddy.versions import TESTED_VERSION, parse_version_output
from cloudless.adapters.host.programs.download import Release
from cloudless.adapters.host.programs.lookup import Program, find_program
from cloudless.etcd.progress import ProgressReporter, ignore_progress


def find_caddy(
    environ: Mapping[str, str] = os.environ,
    report: ProgressReporter = ignore_progress,
    releases: Sequence[Release] = RELEASES,
) -> Path:
    """Return the path of the best usable Caddy binary. Raises HostNotReady if there is none.

    This call blocks, and can take minutes if Caddy has to be downloaded.
    """
    caddy = Program(
        title="Caddy",
        tested_version=TESTED_VERSION,
        oldest_version=TESTED_VERSION,
        releases=releases,
        releases_page="github.com/caddyserver/caddy/releases",
        parse_version_output=parse_version_output,
    )
    return find_program(caddy, environ, report)
