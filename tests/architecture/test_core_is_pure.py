"""Law 1: `cloudless.core` reads no clock, draws no random number, does no IO, waits for nothing, iterates no set.

Coordinators fold the same events into the same state and must come to the same result, today and on replay.
"""

from __future__ import annotations

import ast

import pytest

from tests.architecture.purity import offences
from tests.architecture.tree import name_of, parsed, python_files

CORE = python_files("cloudless/core")

IMPURE = {
    "import time": "imports time",
    "from os import path": "imports from os",
    "import concurrent.futures": "imports concurrent.futures",
    "from uuid import uuid4": "imports uuid.uuid4",
    "open('x')": "calls open()",
    "print('x')": "calls print()",
    "seed = hash('x')": "calls hash()",
    "at = datetime.now()": "uses datetime.now",
    "at = datetime.datetime.utcnow()": "uses datetime.utcnow",
    "id = uuid.uuid4()": "uses uuid.uuid4",
    "async def wait(): pass": "is asynchronous",
    "for x in {1, 2}: pass": "iterates a set in no order: {1, 2}",
    "xs = [x for x in set(ys)]": "iterates a set in no order: set(ys)",
    "xs = list(frozenset(ys))": "iterates a set in no order: frozenset(ys)",
    "names = {1}\nxs = tuple(names)": "iterates a set in no order: names",
    "def f(names: set[str]):\n  return {n: 1 for n in names}": "iterates a set in no order: names",
    "for key in a.keys() - b.keys(): pass": "iterates a set in no order: a.keys() - b.keys()",
    "class C:\n  ids: frozenset[str]\ndef f(c):\n  return [*c.ids]": "iterates a set in no order: c.ids",
    "def f() -> set[int]: ...\nfor x in f(): pass": "iterates a set in no order: f()",
    "text = ', '.join({'a', 'b'})": "iterates a set in no order: {'a', 'b'}",
    "first = max({'a', 'b'}, key=len)": "iterates a set in no order: {'a', 'b'}",
}

PURE = [
    "for x in sorted({1, 2}): pass",
    "found = any(x > 1 for x in {1, 2})",
    "names = {x + 1 for x in {1, 2}}",
    "xs = sorted(x + 1 for x in {1, 2})",
    "for key in a.keys(): pass",
    "def f(names: list[str]):\n  return [n for n in names]",
    "names = {1}\nnames_in_order = sorted(names)\nfor n in names_in_order: pass",
    "latest = max({1, 2})",
    "later = now + 5",
]


@pytest.mark.extended
def test_the_core_is_pure() -> None:
    found = [f"{name_of(path)}:{offence.line} {offence.what}" for path in CORE for offence in offences(parsed(path))]
    assert not found, "\n".join(found)


def list_deferred_imports(tree: ast.AST) -> set[str]:
    """Return the project modules that are imported inside a function."""
    modules = set()
    for function in ast.walk(tree):
        for node in ast.walk(function) if isinstance(function, ast.FunctionDef) else ():
            if isinstance(node, ast.Import):
                modules.update(alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                modules.add("." * node.level + (node.module or ""))
    return {module for module in modules if module.partition(".")[0] in ("cloudless", "")}


@pytest.mark.extended
def test_the_core_imports_no_project_module_inside_a_function() -> None:
    found = {(name_of(path), module) for path in CORE for module in list_deferred_imports(parsed(path))}
    assert not found


@pytest.mark.parametrize("statement", ["import cloudless.errors", "from cloudless import errors", "from . import keys"])
def test_an_import_inside_a_function_is_found(statement: str) -> None:
    assert list_deferred_imports(ast.parse(f"class C:\n  def f(self):\n    if self: {statement}"))
    assert not list_deferred_imports(ast.parse(f"{statement}\ndef f(): import zoneinfo"))


def test_there_are_core_modules_to_check() -> None:
    assert len(CORE) > 10


@pytest.mark.parametrize(("source", "what"), IMPURE.items())
def test_impure_code_is_found(source: str, what: str) -> None:
    assert what in [offence.what for offence in offences(ast.parse(source))]


@pytest.mark.parametrize("source", PURE)
def test_pure_code_is_left_alone(source: str) -> None:
    assert offences(ast.parse(source)) == []
