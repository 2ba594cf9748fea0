"""The earliest release whose programs and data count, for the tests that keep what was promised to its users.

Its wheel and the data it left lie beside the checkout, in `../shared/data/9464ac8`, and are no part of the project;
`KEPT_DATA` names another place for `../shared/data`. A test that needs them is skipped where they are missing.
"""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
import zipfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.architecture.tree import ROOT

COMMIT = "9464ac8"
COMMITS = {"0.1.0": COMMIT, "0.2.0": "7461bc02", "0.3.0": "994a3f36"}
"""What was released."""
KEPT = Path(os.environ.get("KEPT_DATA") or ROOT.parent / "shared" / "data") / COMMIT
_SERVER = Path(__file__).with_name("command_server.py")
_KEPT_VARIABLES = ("PATH", "HOME", "LANG", "LC_ALL", "TZ")


def require_kept(name: str) -> Path:
    """Return a kept file; skip the test where it is missing."""
    path = KEPT / name
    if not path.exists():
        pytest.skip(f"{path} is missing; KEPT_DATA may name the folder of {COMMIT}")
    return path


def install(folder: Path) -> Path:
    """Unpack the earlier release; a process started in that folder, or with it as PYTHONPATH, runs it."""
    (wheel,) = require_kept("").glob("*.whl") or [require_kept("cloudless.whl")]
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
    return folder


def unpack(folder: Path, version: str) -> Path:
    """Take a release out of the repository; skip the test where that has no history."""
    packed = subprocess.run(
        ["git", "archive", "--format=zip", COMMITS[version], "cloudless", "etcd"],
        cwd=ROOT, capture_output=True, check=False,
    )  # fmt: skip
    if packed.returncode:
        pytest.skip(f"the repository has no {version}: {packed.stderr.decode().strip()}")
    with zipfile.ZipFile(io.BytesIO(packed.stdout)) as archive:
        archive.extractall(folder)
    return folder


def ask_release(tree: Path, program: str) -> Any:
    """Return the JSON that a Python program prints which imports the release in `tree`."""
    done = subprocess.run(
        [sys.executable, "-c", program], env=_environment(tree), cwd=tree, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def _environment(tree: Path) -> dict[str, str]:
    return {k: v for k, v in os.environ.items() if k in _KEPT_VARIABLES} | {"PYTHONPATH": str(tree)}


def _variables(settings: Mapping[str, str]) -> dict[str, str]:
    return {f"CLOUDLESS_{name}": value for name, value in settings.items()}


@dataclass(frozen=True, slots=True)
class Answer:
    """How a command ended, what it printed and what it complained of."""

    code: int
    out: str
    errors: str

    @property
    def json(self) -> Any:
        """What it printed, as JSON; the text itself if it is none."""
        try:
            return json.loads(self.out)
        except ValueError:
            return self.out


class CommandLine:
    """`cloudless` of the release in `tree`, for many commands one after the other; `settings` as the rig's.

    `at`: the words before a command that run it at another place.
    """

    def __init__(self, tree: Path, settings: dict[str, str], at: Sequence[str] = ()) -> None:
        self._process = subprocess.Popen(
            [*at, sys.executable, "-P", str(_SERVER)], env=_environment(tree) | _variables(settings), cwd=tree,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )  # fmt: skip
        assert Path(self._read()).is_relative_to(tree), "another release answers"

    def __call__(self, *words: str | Path, **settings: str) -> Answer:
        assert self._process.stdin is not None
        print(json.dumps([[str(word) for word in words], _variables(settings)]), file=self._process.stdin, flush=True)
        return Answer(*self._read())

    def _read(self) -> Any:
        assert self._process.stdout is not None
        return json.loads(self._process.stdout.readline())

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()
