"""Find the test files that use a fixture, a helper or a data file in `tests/`."""

from __future__ import annotations

import functools
import re
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path, PurePosixPath

_MODULE = re.compile(r"\btests(?:\.\w+)+")
_IMPORTED_NAMES = re.compile(r"from (tests[\w.]*) import (?:\(([^)]*)\)|(.*))")
_FILE_NAME = re.compile(r"""["'/]([\w-]+\.\w+)["']""")


class SupportFiles:
    """A file uses the modules that it mentions, the neighboring files that it names, and each conftest.py above it."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def find_users(self, paths: Iterable[str]) -> set[str]:
        """Return the files that use one of the paths, directly or through other files."""
        pending = [path for path in paths if path.startswith("tests/")]
        users: set[str] = set()
        while pending:
            found = self._direct_users.get(pending.pop(), set()) - users
            users |= found
            pending += found
        return users

    @functools.cached_property
    def _direct_users(self) -> dict[str, set[str]]:
        users: dict[str, set[str]] = defaultdict(set)
        for file in (self._root / "tests").rglob("*.py"):
            path = PurePosixPath(file.relative_to(self._root).as_posix())
            for used in _list_used_paths(path, file.read_text(encoding="utf-8")):
                users[used].add(str(path))
        return users


def _list_used_paths(path: PurePosixPath, text: str) -> list[str]:
    modules = _MODULE.findall(text)
    for package, enclosed, inline in _IMPORTED_NAMES.findall(text):
        modules += [f"{package}.{name}" for name in re.findall(r"\w+", enclosed or inline)]
    used = [f"{module.replace('.', '/')}{suffix}" for module in modules for suffix in (".py", "/__init__.py")]
    used += [str(path.with_name(name)) for name in _FILE_NAME.findall(text)]
    if path.name.startswith("test_"):
        used += [str(directory / "conftest.py") for directory in path.parents]
    return used
