"""Install xterm.js with npm, and copy it and its license into the Python package.

The bundle is optional. If npm is missing, fails or hangs, the build continues without the bundle, and the console runs
single commands instead of a terminal. npm verifies the checksums of the lock file and runs no package scripts.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NPM_TIMEOUT_S = 45.0
NPM_OPTIONS = ("--omit=dev", "--ignore-scripts", "--prefer-offline", "--fetch-retries=0", "--fetch-timeout=15000")
NPM_INPUTS = ("package.json", "package-lock.json", ".npmrc")
VERSIONS_FILE = "versions.txt"
FILES = {
    "xterm.js": "@xterm/xterm/lib/xterm.mjs",
    "xterm.css": "@xterm/xterm/css/xterm.css",
    "xterm.LICENSE.txt": "@xterm/xterm/LICENSE",
    "addon-fit.js": "@xterm/addon-fit/lib/addon-fit.mjs",
    "addon-fit.LICENSE.txt": "@xterm/addon-fit/LICENSE",
}


def update_bundle(root: Path = ROOT, timeout_s: float = NPM_TIMEOUT_S) -> None:
    """Make the bundle match the lock file, or remove the bundle and print a warning. A current bundle needs no npm."""
    bundle = root / "cloudless/console_vendor"
    versions = _list_versions(root / "console/package-lock.json")
    if _is_current(bundle, versions):
        return
    shutil.rmtree(bundle, ignore_errors=True)
    try:
        with tempfile.TemporaryDirectory(prefix="cloudless-npm-") as directory:
            for name in NPM_INPUTS:
                shutil.copy(root / "console" / name, directory)
            _run_npm(directory, timeout_s)
            bundle.mkdir()
            for name, source in FILES.items():
                shutil.copyfile(Path(directory, "node_modules", source), bundle / name)
        (bundle / VERSIONS_FILE).write_text(versions)  # Written last, because it marks the bundle as complete.
    except (OSError, subprocess.SubprocessError) as error:
        shutil.rmtree(bundle, ignore_errors=True)
        print(f"warning: cannot bundle xterm.js, so the console will have no full terminal: {error}", file=sys.stderr)


def _list_versions(lock_file: Path) -> str:
    packages = json.loads(lock_file.read_text())["packages"]
    return "".join(
        f"{path.removeprefix('node_modules/')} {package['version']} {package['integrity']}\n"
        for path, package in packages.items()
        if path and not package.get("dev")
    )


def _is_current(bundle: Path, versions: str) -> bool:
    is_complete = all((bundle / name).is_file() for name in (*FILES, VERSIONS_FILE))
    return is_complete and (bundle / VERSIONS_FILE).read_text() == versions


def _run_npm(directory: str, timeout_s: float) -> None:
    command = ("npm", "ci", "--loglevel=error", *NPM_OPTIONS)
    with subprocess.Popen(
        command, cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, start_new_session=True
    ) as npm:
        try:
            if npm.wait(timeout_s):
                raise subprocess.CalledProcessError(npm.returncode, "npm ci")
        finally:
            if npm.returncode is None:  # Kill its children too, because pip waits until they close stderr.
                os.killpg(npm.pid, signal.SIGKILL)


if __name__ == "__main__":
    update_bundle()
