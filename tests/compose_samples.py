"""Public Compose files as people try them first, each laid out as a project with stand-ins for what it names.

The files belong to third parties and are not in the repository. `COMPOSE_FILES` names their directory, by default
`../shared/compose-files`. Without them, the tests that read them are skipped.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
import yaml

from tests.architecture.tree import ROOT

FOLDER = Path(os.environ.get("COMPOSE_FILES") or ROOT.parent / "shared" / "compose-files")
NAMES = sorted(path.stem for path in FOLDER.glob("*.yaml"))
STAND_IN = "cloudless-test/stand-in:1"
VARIABLES = "PLEX_MEDIA_PATH=/media/plex\nTIMEZONE=Etc/UTC\nVPN_SERVER_URL=vpn.example.com\n"


def require_samples():
    if not NAMES:
        pytest.skip(f"needs the public Compose samples in {FOLDER}")


def lay_out(name: str, parent: Path) -> Path:
    """Return the folder of a project; `parent` is to be the home directory."""
    folder = parent / name
    folder.mkdir()
    shutil.copy(FOLDER / f"{name}.yaml", folder / "compose.yaml")
    (folder / ".env").write_text(VARIABLES)
    document = read(name)
    for secret in document.get("secrets", {}).values():
        _write(folder / secret["file"], "stand-in")
    for service in document["services"].values():
        if build := service.get("build"):
            build = {"context": build} if isinstance(build, str) else build
            _write(folder / build["context"] / "Dockerfile", f"FROM {STAND_IN} AS {build.get('target', 'last')}\n")
        for source, _ in list_sent(service):
            path = parent / source[2:] if source.startswith("~") else folder / source
            _write(path if is_file(source) else path / "stand-in", source)
    return folder


def read(name: str) -> dict:
    return yaml.safe_load((FOLDER / f"{name}.yaml").read_text())


def list_sent(service: dict) -> list[tuple[str, str]]:
    """Return source and target of the mounts whose files belong to the project."""
    mounts = (
        (mount["source"], mount["target"]) if isinstance(mount, dict) else tuple(mount.split(":")[:2])
        for mount in service.get("volumes", ())
    )
    return [mount for mount in mounts if mount[0].startswith((".", "~"))]


def is_file(source: str) -> bool:
    return bool(Path(source).suffix)


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
