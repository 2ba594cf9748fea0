"""Show the plan of a maintenance command, ask for confirmation, and report the result."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field

import click

from cloudless.cli.options import confirmation
from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import show_result
from cloudless.errors import CloudlessError, WaitTimeout


@dataclass(frozen=True, slots=True)
class HostPlan:
    """The steps for one host and their risks, as text for the user."""

    name: str
    steps: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def format_names(template: str, names: Iterable[str]) -> list[str]:
    """Return one line with the names in place of `{}`, or no line if there are no names."""
    text = ", ".join(sorted(set(names)))
    return [template.replace("{}", text)] if text else []


def show_plan(options: Options, plans: Sequence[HostPlan]) -> None:
    """Print the plan as the result of a dry run."""
    lines = [*_format_plan(plans), "Nothing was changed. To carry out this plan, omit --dry-run."]
    _show(options, plans, lines, dry_run=True)


def confirm_plan(plans: Sequence[HostPlan], verb: str, *, assume_yes: bool) -> None:
    """Print the plan. Raises Abort if the user declines, and UserError if there is no terminal."""
    for line in _format_plan(plans):
        click.echo(line, err=True)
    names = ", ".join(plan.name for plan in plans)
    confirmation.confirm_plan(f"{verb} {names} in cluster {confirmation.describe_cluster()}?", yes=assume_yes)


def show_outcome(options: Options, plans: Sequence[HostPlan], status: str, next_step: str) -> None:
    _show(options, plans, [f"node/{plan.name} {status}" for plan in plans], dry_run=False)
    click.echo(f"Next: {next_step}", err=True)


@contextmanager
def explain_failure(advice: str) -> Iterator[None]:
    """Add advice on how to continue to any error or interruption."""
    try:
        yield
    except CloudlessError as error:
        # The hint of a timeout says that the operation continues, which is true only for its current step.
        error.hint = f"{error.hint}; {advice}" if error.hint and not isinstance(error, WaitTimeout) else advice
        raise
    except KeyboardInterrupt:
        click.echo(f"hint: {advice}", err=True)
        raise


def _format_plan(plans: Sequence[HostPlan]) -> Iterator[str]:
    for plan in plans:
        yield f"Plan for host {plan.name}:"
        yield from (f"  - {step}" for step in plan.steps)
        yield from (f"  warning: {warning}" for warning in plan.warnings)


def _show(options: Options, plans: Sequence[HostPlan], lines: Sequence[str], *, dry_run: bool) -> None:
    text = [f"node/{plan.name}" for plan in plans] if options.output == "name" else lines
    show_result(options, text, {"dryRun": dry_run, "hosts": [asdict(plan) for plan in plans]})
