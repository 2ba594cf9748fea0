"""The options that control a change: `--dry-run`, `--if-revision` and `--request-id`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

dry_run_option = click.option("--dry-run", is_flag=True, help="Show the result without changing anything.")
plan_only_option = click.option("--dry-run", is_flag=True, help="Show the plan without changing anything.")
request_id_option = click.option(
    "--request-id", default="", metavar="ID", help="Request ID that makes retries idempotent."
)


def if_revision_option(noun: str) -> Callable[[Any], Any]:
    verb = "are" if noun == "settings" else "is"
    text = f"Apply the change only if the {noun} {verb} still at revision N."
    return click.option("--if-revision", default=0, metavar="N", help=text)


def validate_dry_run() -> None:
    """Reject the options whose effect a preview would omit."""
    params = click.get_current_context().params
    for name in ("if_revision", "request_id", "cancel"):
        if params["dry_run"] and params.get(name):
            raise click.UsageError(f"--dry-run cannot be combined with --{name.replace('_', '-')}")
