"""The Caddy that tests run: found or fetched as an agent does it."""

from __future__ import annotations

from pathlib import Path

import pytest

from cloudless.adapters.caddy.binary_lookup import find_caddy, read_binary_version
from cloudless.errors import HostNotReady


@pytest.fixture(scope="session")
def caddy_binary() -> Path:
    """The program. An agent with another home or without a network is given it by CLOUDLESS_CADDY_BIN."""
    try:
        return find_caddy()
    except HostNotReady as error:
        pytest.skip(f"needs Caddy: {error}")


def copy_as_next_patch(binary: Path, target: Path) -> str:
    """Copy Caddy with a higher version number, because no newer release may exist. Return that version."""
    version = read_binary_version(binary)
    minor, _, patch = version.rpartition(".")
    newer = f"{minor}.{int(patch) + 1}"
    assert len(newer) == len(version), "the version number must keep its length in the binary"
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_bytes(binary.read_bytes().replace(version.encode(), newer.encode()))
    target.chmod(0o755)
    return newer
