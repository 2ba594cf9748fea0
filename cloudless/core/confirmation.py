"""A question that cannot be asked stops the command.

This rule applies to the CLI without a terminal, to the client library, and to a request of the console that lacks a
confirmation. An option confirms only what it names: `--yes` the requested action, and `--accept` one kind of risk.
"""

from __future__ import annotations

from cloudless.errors import Conflict


def build_unconfirmed_error(problem: str, instruction: str, remedy: str = "") -> Conflict:
    """`instruction` says how to state the intent, such as "add --yes". `remedy` says how to avoid the problem."""
    consent = f"if this is deliberate, {instruction}"
    return Conflict(problem, hint=f"{remedy}; or, {consent}" if remedy else consent)
