"""Bundle xterm.js with a fake npm, and serve the bundle."""

import shutil
from pathlib import Path

import pytest

from cloudless.adapters.http.console_assets import Assets
from cloudless.adapters.http.messages import HttpCaller, HttpRequest
from console.packaging.terminal_bundle import FILES, NPM_INPUTS, update_bundle
from tests.architecture.tree import ROOT

INSTALL = "\n".join(f"mkdir -p node_modules/{Path(path).parent}; touch node_modules/{path}" for path in FILES.values())


@pytest.fixture
def root(tmp_path, monkeypatch):
    for name in ("console", "cloudless"):
        (tmp_path / name).mkdir()
    for name in NPM_INPUTS:
        shutil.copy(ROOT / "console" / name, tmp_path / "console")
    monkeypatch.setenv("PATH", str(tmp_path))
    return tmp_path


def bundle(root, script, **options):
    """Update the bundle with `script` as npm, or without npm. Return the files that the console then serves."""
    npm = root / "npm"
    npm.unlink(missing_ok=True)
    if script:
        npm.write_text(f"#!/bin/sh\nPATH=/usr/bin:/bin\n{script}\n")
        npm.chmod(0o755)
    update_bundle(root, **options)
    return set(Assets(root / "cloudless/console_files").names)


def test_a_bundle_is_reused_until_the_lock_file_changes(root):
    assert bundle(root, INSTALL) == bundle(root, None) == {"vendor/xterm.js", "vendor/xterm.css", "vendor/addon-fit.js"}
    assert (root / "cloudless/console_vendor/xterm.LICENSE.txt").exists()
    lock_file = root / "console/package-lock.json"
    lock_file.write_text(lock_file.read_text().replace("sha512-", "sha512-new"))
    assert bundle(root, None) == set()


@pytest.mark.parametrize("script", [None, "exit 1", "sleep 1000", INSTALL.splitlines()[0]])
def test_a_missing_or_failing_npm_causes_only_a_warning(root, script, capsys):
    assert bundle(root, script, timeout_s=0.3) == set()
    assert "cannot bundle xterm.js" in capsys.readouterr().err


def test_only_the_terminal_frame_may_use_inline_styles():
    assets = Assets()
    for name in assets.names:
        response = assets.find(HttpRequest("GET", f"/console/{name}", "", {}, HttpCaller("127.0.0.1", b""), None))
        policy = response.headers["Content-Security-Policy"]
        assert "script-src 'self';" in policy
        assert ("unsafe" in policy) == (name == "terminal/frame.html")
