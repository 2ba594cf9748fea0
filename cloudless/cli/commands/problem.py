"""The `problem` commands, which silence the problems that `status` lists."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import ignores_namespace

_not_namespaced = ignores_namespace("the ID of a problem includes its namespace.")


@click.group(cls=LazyGroup)
def problem() -> None:
    """Silence a known problem. To list the problems and their IDs, run `cloudless status`."""


@problem.command("silence", cls=Command)
@click.argument("problem_id", metavar="ID")
@click.option("--for", "duration_s", type=Duration(), required=True, help="How long the silence lasts, from 1m to 90d.")
@click.option("--reason", required=True, help="Why the problem can wait. Everyone who sees the problem can read this.")
@_not_namespaced
def silence(problem_id: str, duration_s: int, reason: str) -> None:
    """Stop the notifications about the problem ID and its consequences for a time.

    The problem stays visible as silenced. You are still notified if its severity rises or it causes another outage.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.monitoring.silences import silence_problem

    options = current()
    with options.client() as client:
        silence_problem(client, problem_id, duration_s, reason)
    show_done(options, "problem", problem_id, "silenced")


@problem.command("unsilence", cls=Command)
@click.argument("problem_id", metavar="ID")
@_not_namespaced
def unsilence(problem_id: str) -> None:
    """End the silence of the problem ID."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.monitoring.silences import unsilence_problem

    options = current()
    with options.client() as client:
        unsilence_problem(client, problem_id)
    show_done(options, "problem", problem_id, "unsilenced")
