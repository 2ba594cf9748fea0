"""Print errors in a human-readable form."""

from __future__ import annotations

import click

from cloudless.errors import BadSettings, CloudlessError, FieldViolation, InvalidSpec


def show_error(error: CloudlessError) -> None:
    """Print an error's message, problems and hint to stderr, each on its own line."""
    from cloudless.core.text.folder_names import replace_folder_names

    problems = getattr(error, "problems", ())
    if len(problems) <= len(error.message.splitlines()) and not isinstance(error, InvalidSpec | BadSettings):
        problems = ()  # the message already has a line for each problem
    message = replace_folder_names(error.message)
    if problems:
        message = f"refused: {len(problems)} problem{'s' * (len(problems) > 1)}"
    click.echo(click.style("error: ", fg="red", bold=True) + message, err=True)
    for problem in problems:
        click.echo(f"  {_format_problem(problem)}", err=True)
    if error.hint:
        click.echo(click.style("hint: ", fg="cyan") + replace_folder_names(error.hint), err=True)


def _format_problem(problem: FieldViolation) -> str:
    """Prefix a problem with its workload, unless the field already starts with a file name or a document number."""
    if not problem.workload or ": " in problem.field:
        return str(problem)
    return f"workload {problem.workload.removeprefix('default/')}: {problem}"
