"""Select the Docker of another Debian suite, which `scripts/install-test-packages --docker SUITE` unpacks."""

from __future__ import annotations

import os
from pathlib import Path

NEWEST_SUITE = "forky"
_CONTAINERD_STORE = "--feature=containerd-snapshotter=true"


def build_environment(suite: str) -> dict[str, str]:
    """Return the variables that select the suite's engine, CLI and plugins. Raises FileNotFoundError.

    The engine uses the containerd image store, unless TEST_DOCKERD_FLAGS is already set.
    """
    directory = Path(f"/opt/cloudless-test-tools/docker-{suite}")
    if not (directory / "version").exists():
        raise FileNotFoundError(f"needs the Docker of {suite}; run scripts/install-test-packages --docker {suite}")
    return {
        "PATH": f"{directory}/bin:{os.environ['PATH']}",
        "DOCKER_CONFIG": str(directory / "config"),
        "TEST_DOCKERD_FLAGS": os.environ.get("TEST_DOCKERD_FLAGS", _CONTAINERD_STORE),
    }
