"""`python -m tests.architecture.sizes`: name the long files and functions, as a hint. It never fails.

Of one that is named, ask which second idea lives there; the answer is a module for that idea, not a cut in the middle.
"""

from __future__ import annotations

import ast
import re

from tests.architecture.tree import name_of, parsed, python_files

FILE_LINES = 450
TEST_FILE_LINES = 700
"""A suite of many small independent tests reads differently from code."""
FUNCTION_LINES = 70


_BEGINS = re.compile(r"( *)(?:async def|def|class|@)\b")


def long_pieces() -> list[tuple[int, str]]:
    """Return the lines and the name of each long file and function, the longest first."""
    found = []
    for path in python_files("cloudless", "etcd", "generators", "tests"):
        lines = path.read_text(encoding="utf-8").splitlines()
        if len(lines) > (TEST_FILE_LINES if "tests" in path.parts else FILE_LINES):
            found.append((len(lines), name_of(path)))
        for node in ast.walk(parsed(path)) if may_have_a_long_function(lines) else ():
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                length = (node.end_lineno or node.lineno) - node.lineno + 1
                if length > FUNCTION_LINES:
                    found.append((length, f"{name_of(path)}:{node.lineno} {node.name}"))
    return sorted(found, reverse=True)


def may_have_a_long_function(lines: list[str]) -> bool:
    """Return whether the lines may contain an overlong function and therefore need parsing.

    A function is assumed to end at the next definition that is not indented more deeply.
    """
    open_functions: list[tuple[int, int]] = []  # indent and line, outer ones first
    for number, line in enumerate([*lines, "class"]):
        if begins := _BEGINS.match(line):
            indent = len(begins[1])
            while open_functions and open_functions[-1][0] >= indent:
                if number - open_functions.pop()[1] > FUNCTION_LINES:
                    return True
            open_functions.append((indent, number))
    return False


if __name__ == "__main__":
    for length, what in long_pieces():
        print(f"hint: {length} lines: {what}")
