"""Extract earlier releases from the git history and run their programs."""

from __future__ import annotations

import io
import json
import os
import shutil
import stat
import subprocess
import sys
import zipfile
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from cloudless.adapters.host import descriptors
from cloudless.core.versions import has_reached
from tests.architecture.tree import ROOT
from tests.waiting import DEADLINE_S

COMMITS = {
    "0.1.0": "9464ac842223df8820f00f9d33340b9a244fad21",
    "0.2.0": "7461bc02f00b751fc46df64c4ab4ae1fbae8c444",
    "0.3.0-early": "4d06dbc51bb7f1d580cfc11be659c1908bfda5de",
    "0.3.0": "994a3f3687efdc9e5b7fabc139822932057a22e9",
    "0.4.0": "79cb4eeea0e7d59408b606ded089dd1ef600d19c",
    "0.4.0-late": "11d3a6ed8e6c53e3c8561323f4ce6cee95e9ac68",
    "0.7.0": "5ea7bd6ab2dafc25e5ec1b09bb9a9c008e94bcd6",
    "0.8.0": "a0e0972aa84356c7a4d7ac33208fe5fbed74f173",
    "0.9.0": "bdbd2dc84368451d97f540ba2ce36abd7d85b6ee",
    "0.10.0": "d9d1284df58db3e7860b27cb5952fb6495c9ee8d",
    "0.11.0": "ad522efcea28b3841efdb88609deee5adaafa4d4",
    "0.12.0": "25e51d7ce3231d51c310557287ce7277b4b8c048",
    "0.13.0": "f50cdf707789988d4553f74c193a4955046e82f8",
    "0.14.0": "d5a405f8e87cd41a10e472c95dcd21294494a82e",
}
"""The commit of each release, oldest first.

Two commits each were released with the versions 0.3.0 and 0.4.0. No commit has the version 0.5.0 or 0.6.0, because
those changes were first published in 0.7.0.
"""
LATEST_RELEASE = list(COMMITS)[-1]
_SERVER = Path(__file__).with_name("command_server.py")
_KEPT_VARIABLES = ("PATH", "HOME", "LANG", "LC_ALL", "TZ")
_DESCRIPTOR_FUNCTIONS = """
import os, signal
from cloudless import _descriptors
os.pidfd_open = lambda pid, flags=0: _descriptors.open_pidfd(pid)
os.memfd_create = lambda name, flags=0: _descriptors.create_memfd(name)
os.MFD_CLOEXEC = 1
signal.pidfd_send_signal = _descriptors.signal_pidfd
"""


def includes(release: str, version: str) -> bool:
    """Return whether a release, such as "0.4.0-late", has the features of a minor version, such as "0.3"."""
    return has_reached(feature_level_of(release), version)


def to_parameters(releases: Iterable[str]) -> list[Any]:
    """Return a test parameter for each release. Its marker lets CI select and schedule each release separately."""
    return [pytest.param(release, marks=pytest.mark.release(release)) for release in releases]


def feature_level_of(release: str) -> str:
    return ".".join(release.split(".")[:2])


def unpack(folder: Path, release: str, checkout: Path = ROOT, with_tests: bool = False) -> Path:
    """Extract a release into `folder`. A process that starts there, or has it as PYTHONPATH, runs that release.

    Skip the test if the checkout has no history or a truncated one. Any other git error fails the test.
    """
    commit = COMMITS[release]
    needs = f"the compatibility tests need commit {commit[:8]} (release {release})"
    if shutil.which("git") is None or not (checkout / ".git").exists():
        pytest.skip(f"{needs}; install git and run them in a full clone")
    directories = ["cloudless", "etcd", "tests"] if with_tests else ["cloudless", "etcd"]
    archived = _run_git(checkout, "archive", "--format=zip", "-0", commit, *directories)
    if archived.returncode:
        if _run_git(checkout, "rev-parse", "--is-shallow-repository").stdout.strip() == b"true":
            pytest.skip(f"{needs}, but this clone is shallow; run `git fetch --unshallow`")
        pytest.fail(f"{needs}, but `git archive` failed: {archived.stderr.decode().strip()}", pytrace=False)
    with zipfile.ZipFile(io.BytesIO(archived.stdout)) as archive:
        archive.extractall(folder)
        for entry in archive.infolist():
            if stat.S_ISLNK(entry.external_attr >> 16):  # `zipfile` extracts a symlink as a regular file.
                (folder / entry.filename).unlink()
                (folder / entry.filename).symlink_to(archive.read(entry).decode())
    if not includes(release, "0.12"):
        _add_descriptor_functions(folder / "cloudless")
    return folder


def _add_descriptor_functions(package: Path) -> None:
    """Releases before 0.12 call functions that conda's builds of Python lack."""
    shutil.copy(descriptors.__file__, package / "_descriptors.py")
    with (package / "__init__.py").open("a") as file:
        file.write(_DESCRIPTOR_FUNCTIONS)


def unpack_shared(directories: pytest.TempPathFactory, release: str) -> Path:
    """Return a tree that all tests of this run share, so that its modules are compiled only once. Do not modify it."""
    root = directories.getbasetemp()
    tree = (root.parent if root.name.startswith("popen-") else root) / f"release-{release}"
    if not tree.exists():
        unpacked = unpack(directories.mktemp("unpacked"), release)
        with suppress(OSError):  # Another worker was faster.
            unpacked.rename(tree)
    return tree


def read_file(release: str, path: str) -> str:
    """Return a file of a release, such as a page of its manual. Call `unpack` first, which checks the history."""
    shown = _run_git(ROOT, "show", f"{COMMITS[release]}:{path}")
    assert shown.returncode == 0, shown.stderr
    return shown.stdout.decode()


def _run_git(checkout: Path, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    # git rejects a checkout that another user owns. This checkout is trusted: the tests already run its code.
    command = ["git", "-c", f"safe.directory={checkout}", *arguments]
    return subprocess.run(command, cwd=checkout, capture_output=True, check=False)


def ask_release(tree: Path, program: str) -> Any:
    """Run a Python program that imports the release in `tree`, and return the JSON that it prints."""
    result = subprocess.run(
        [sys.executable, "-c", program], env=_environment(tree), cwd=tree, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def _environment(tree: Path) -> dict[str, str]:
    return {k: v for k, v in os.environ.items() if k in _KEPT_VARIABLES} | {"PYTHONPATH": str(tree)}


def _variables(settings: Mapping[str, str]) -> dict[str, str]:
    return {f"CLOUDLESS_{name}": value for name, value in settings.items()}


@dataclass(frozen=True, slots=True)
class Answer:
    """The exit code, stdout and stderr of a command."""

    code: int
    out: str
    errors: str

    @property
    def json(self) -> Any:
        """The parsed stdout, or its text if it is not JSON."""
        try:
            return json.loads(self.out)
        except ValueError:
            return self.out


class CommandLine:
    """Run `cloudless` commands of the release in `tree`, one after the other in a single process.

    `settings` are environment variables without the prefix CLOUDLESS_. `search_path` replaces PATH.
    """

    def __init__(self, tree: Path, settings: dict[str, str], search_path: str = "") -> None:
        environment = _environment(tree) | _variables(settings) | ({"PATH": search_path} if search_path else {})
        self._process = subprocess.Popen(
            [sys.executable, "-P", str(_SERVER)], env=environment, cwd=tree,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )  # fmt: skip
        assert Path(self._read()).is_relative_to(tree), f"the command line was not imported from {tree}"
        self.no_wait = ("--no-wait",) if tree == ROOT else ()  # Earlier releases wait only with `--wait`.

    def __call__(self, *words: str | Path, **settings: str) -> Answer:
        assert self._process.stdin is not None
        print(json.dumps([[str(word) for word in words], _variables(settings)]), file=self._process.stdin, flush=True)
        return Answer(*self._read())

    def output(self, *words: str | Path, **settings: str) -> str:
        """Run a command that must succeed, and return its stdout."""
        answer = self("--timeout", str(DEADLINE_S), *words, **settings)
        assert answer.code == 0, f"`{' '.join(map(str, words))}` exited with {answer.code}: {answer.errors}"
        return answer.out

    def json(self, *words: str | Path, **settings: str) -> Any:
        """Run a command that must succeed with `-o json`, and return its parsed stdout."""
        return json.loads(self.output(*words, "-o", "json", **settings))

    def _read(self) -> Any:
        assert self._process.stdout is not None
        return json.loads(self._process.stdout.readline())

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()
