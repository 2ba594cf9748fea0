"""Nothing in the repository names a package registry, a path of somebody's machine, or a secret.

A checkout must install from whatever mirror its user has configured, and run wherever it was put.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.architecture.no_secrets_or_hosts_fixtures import (
    FILES,
    text_of,
)
from tests.architecture.tree import ROOT, name_of

# Written so that no line of this file matches itself.
FORBIDDEN = {
    "a package registry": re.compile(
        r"(?i)\b(pypi|pythonhosted|debian|ubuntu|npmjs|yarnpkg|golang|crates|rubygems|conda|anaconda)\.(org|com|io|net)\b"
        r"|\b(deb|ftp|snapshot|security|archive|registry|proxy|mirrors?|index)\.(debian|ubuntu|npmjs|golang|crates)\."
        r"|\b(dl-cdn|repo1?)\.(alpinelinux|maven)\b"
    ),
    "a path in somebody's home": re.compile(r"(?<![\w.$}])/(home|Users)/[a-z][\w.-]*/|(?<![\w.$}])/roo[t]/"),
    "a private key": re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY-----\s*\S"),
    "an access key": re.compile(r"\b(AKIA[0-9A-Z]{16}|gh[pousr]_[A-Za-z0-9]{36}|xox[abp]-[A-Za-z0-9-]{20,})\b"),
}
SECRET_SETTING = re.compile(
    r"(?im)^[\s-]*[\w.]*(password|passwd|secret|token|api_key)[\w.]*\s*[:=]\s*[\"']?(?![$<{/])[^\s\"'#]{8,}"
)
SETTINGS_FILES = {".yaml", ".yml", ".env", ".cfg", ".toml", ".ini", ".conf"}


def machine_paths() -> set[str]:
    """Return the paths of this checkout and of the home directory, if they are specific enough to search for."""
    paths = {ROOT, Path.home()}
    return {str(path) for path in paths if len(path.parts) > 2}


def find_forbidden(path: Path, places: set[str]) -> dict[str, str]:
    """Return what a file names that it must not, by what that is."""
    text = text_of(path)
    found = {what: match.group() for what, pattern in FORBIDDEN.items() if (match := pattern.search(text))}
    if named := [place for place in places if re.search(re.escape(place) + r"\b", text)]:
        found["a path of this machine"] = named[0]
    if path.suffix in SETTINGS_FILES and (match := SECRET_SETTING.search(text)):
        found["a secret"] = match.group().strip()
    return found


@pytest.mark.extended
def test_no_file_names_a_registry_a_machine_or_a_secret() -> None:
    places = machine_paths()
    assert {name_of(path): found for path in FILES if (found := find_forbidden(path, places))} == {}


def test_there_are_files_to_look_at() -> None:
    assert ROOT / "setup.cfg" in FILES
    assert Path(__file__).resolve() in FILES


@pytest.mark.parametrize(
    "text",
    [
        "https://files.python" + "hosted.org/simple",
        "http://deb.deb" + "ian.org/debian trixie main",
        "registry.npm" + "js.org",
        "cd /ho" + "me/somebody/cloudless",
        "-----BEGIN EC PRIVATE " + "KEY-----\nMHcCAQ",
    ],
)
def test_forbidden_text_is_found(text: str) -> None:
    assert any(pattern.search(text) for pattern in FORBIDDEN.values())


@pytest.mark.parametrize(
    "text", ["http://mirror.example/debian", "$HOME/.cache", "Debian's archive", "token: ${JOIN_TOKEN}"]
)
def test_harmless_text_is_left_alone(text: str) -> None:
    assert not any(pattern.search(text) for pattern in FORBIDDEN.values())
    assert not SECRET_SETTING.search(text)
