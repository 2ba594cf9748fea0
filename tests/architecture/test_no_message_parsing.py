"""Code identifies a message with `core.reason_codes`, not by its wording. `ALLOWED` lists the exceptions.

The check is a heuristic: it finds searches for constant text in values that are named like messages. Adapters are
exempt, because they classify the errors of other programs.
"""

import ast
import re

import pytest

from tests.architecture.tree import ROOT, parsed, python_files

NAMES = "message|reason|error|warning|note|hint|fix|verdict|cure|headline"
MESSAGE = re.compile(rf"(?:.*[._])?(?:{NAMES})(?:\.lower\(\))?|str\(\w*error\)")
STRING_SEARCHES = {"startswith", "endswith", "partition", "rpartition", "split", "removeprefix", "find", "replace"}
PATTERN_SEARCHES = {"search", "match", "fullmatch", "findall", "finditer"}
JS_SEARCH = re.compile(
    rf"\b(?:{NAMES})\??\.(?:includes|startsWith|endsWith|match|replace)\((?:[A-Z]|[\"`/][^,]*[a-z]{{3}})"
    rf"|(?:[a-z]{{3}}[^/]*/|[A-Z])\.(?:test|exec)\((?:\w+\.)*(?:{NAMES})\)"
)
ALLOWED = {
    "core/record_migration.py": "adds the codes to records that were stored without them",
    "core/backups/volumes/replay_failures.py": "restores and verification attempts store no code",
    "client/operations/cluster/binding_id.py": "a 0.14 coordinator reports a drill only as a problem",
    "core/monitoring/problems/workload_problems.py": "omits a prefix for display",
    "client/compose/pull.py": "an error of Docker",
    "client/operations/artifacts/docker_save.py": "errors of Docker",
    "core/orchestration/prefetch/prefetch_status.py": "an error of the operating system",
    "client/compose/run.py": "the path of a manifest field",
    "cli/commands/workload/command_group.py": "prints the first line separately",
    "client/compose/writable_folders/kept_files.py": "shows a folder's local path, and suggests commands for its files",
    "client/operations/node_drain.py": "omits repeated progress lines",
    "coordinator/controllers/autopilot.py": "shortens an error of etcd for display",
}


def is_message(node):
    return bool(MESSAGE.fullmatch(ast.unparse(node)))


def is_constant_text(node):
    return isinstance(node, ast.Constant | ast.JoinedStr | ast.Tuple) or bool(re.search("[A-Z]{3}", ast.unparse(node)))


def parses_message(node):
    match node:
        case ast.Compare(left, [ast.In() | ast.NotIn()], [right]):
            return is_message(right) and is_constant_text(left)
        case ast.Compare(left, [ast.Eq() | ast.NotEq()], [ast.Constant(str(text))]):
            return " " in text and is_message(left)
        case ast.Call(ast.Attribute(value, method), [argument, *_]) if method in STRING_SEARCHES:
            return is_message(value) and is_constant_text(argument)
        case ast.Call(ast.Attribute(_, method), [*_, argument]) if method in PATTERN_SEARCHES:
            return is_message(argument)
    return False


@pytest.mark.parametrize(
    "source", ['"is full" in task.message', "note.startswith(PREFIX)", "FULL.search(str(error))", 'reason == "is full"']
)
def test_the_check_detects_a_search(source):
    assert any(map(parses_message, ast.walk(ast.parse(source))))


@pytest.mark.extended
def test_python_code_parses_no_message():
    paths = (path for path in python_files("cloudless") if not path.is_relative_to(ROOT / "cloudless/adapters"))
    found = (path for path in paths if any(map(parses_message, ast.walk(parsed(path)))))
    assert {path.relative_to(ROOT / "cloudless").as_posix() for path in found} == set(ALLOWED)


def test_the_console_parses_no_message():
    """This file only hides the CLI commands that an error quotes."""
    found = {path.name for path in (ROOT / "console/src").rglob("*.js") if JS_SEARCH.search(path.read_text())}
    assert found == {"session.js"}
