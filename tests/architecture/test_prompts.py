"""Only one module asks yes-or-no questions, so that no prompt can ignore the lack of a terminal."""

from __future__ import annotations

import ast

import pytest

from tests.architecture.tree import ROOT, parsed, python_files

CONFIRMATION = ROOT / "cloudless/cli/options/confirmation.py"
PROMPTS = {"confirm", "confirmation_option"}


def uses_click_confirm(module: ast.Module) -> bool:
    for node in ast.walk(module):
        match node:
            case ast.Attribute(value=ast.Name(id="click"), attr=name) if name in PROMPTS:
                return True
            case ast.ImportFrom(module="click" | "click.termui") if PROMPTS & {alias.name for alias in node.names}:
                return True
    return False


def test_only_the_confirmation_module_uses_click_confirm() -> None:
    users = [path for path in python_files("cloudless") if uses_click_confirm(parsed(path))]
    assert users == [CONFIRMATION], "use `confirm_plan` or `offer` from cli/options/confirmation.py"


@pytest.mark.parametrize(
    ("source", "expected"),
    [("click.confirm('Delete?')", True), ("from click import confirm as ask", True), ("hooks.confirm(plan)", False)],
)
def test_prompts_are_detected(source: str, expected: bool) -> None:
    assert uses_click_confirm(ast.parse(source)) == expected
