"""Modules are named for what they hold, and say what they are for."""

from __future__ import annotations

import re

from tests.architecture.tree import docstring_of, name_of, python_files

EVERYTHING = python_files("cloudless", "etcd", "generators", "tests")
VAGUE_NAMES = {"utils", "util", "helpers", "helper", "common", "manager", "managers", "base", "misc"}


def test_modules_are_named_for_what_they_hold() -> None:
    names = [name_of(path).removesuffix(".py") for path in EVERYTHING]
    assert [name for name in names if VAGUE_NAMES.intersection(name.split("/"))] == []


def test_modules_say_what_they_are_for() -> None:
    """In a docstring: what it decides or does, from what, and why. An empty package says nothing."""
    silent = [path for path in EVERYTHING if docstring_of(path) is None]
    assert [
        name_of(path) for path in silent if path.name != "__init__.py" or path.read_text(encoding="utf-8").strip()
    ] == []


def test_no_module_imports_a_test_module():
    """Shared setup belongs in a module such as `*_fixtures.py`, so that a test file can change on its own."""
    pattern = re.compile(r"^ *(from|import) tests\b.*\btest_", re.MULTILINE)
    assert [name_of(path) for path in python_files("tests") if pattern.search(path.read_text(encoding="utf-8"))] == []
