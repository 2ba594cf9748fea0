"""The top-level `up`, `plan` and `logs` commands. The other short forms are identical to their `compose` commands.

Each command takes its options from its `compose` command. `compose up` has the defaults of Docker Compose. `up` has
defaults for production: it always builds, so that it never deploys outdated code, and it does not follow the logs.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import click

from cloudless.cli.commands.compose import deploy
from cloudless.cli.commands.compose.logs import logs as compose_logs
from cloudless.cli.commands.compose.options import ProjectCommand

_BUILD = click.Option(
    ["--build/--no-build"],
    default=True,
    help="Build the images (default), or use the images that the cluster already has.",
)
_DETACH = click.Option(["--detach", "-d", "--wait"], is_flag=True, expose_value=False, hidden=True)


def _inherit_params(command: ProjectCommand, *, without: tuple[str, ...] = ()) -> list[click.Parameter]:
    return [parameter for parameter in command.declared_params if parameter.name not in without]


@click.command(
    cls=ProjectCommand,
    params=[_BUILD, _DETACH, *_inherit_params(deploy.up, without=("build", "detach", "timestamps", "no_log_prefix"))],
)
def up(dry_run: bool, **params: Any) -> None:
    """Build and deploy the Compose project, wait until it runs, and print its addresses.

    This is the short form of `compose up --build -d`. Only services that have changed are updated. Ctrl-C leaves the
    services running. Exits with 10 if a service fails or keeps crashing, and with 3 if services are still starting
    after --wait-timeout or cannot start until you act.
    """
    if dry_run:
        deploy.dry_run_up(params)
    else:
        deploy.run_up(params, with_next_steps=True)


@click.command(cls=ProjectCommand, params=[_BUILD, *_inherit_params(deploy.plan, without=("build",))])
@click.option("--exit-code", is_flag=True, help="Exit with 1 if there are or may be changes, as `compose plan` does.")
def plan(exit_code: bool, **params: Any) -> None:
    """Show the changes that `up` would make, and the node of each service.

    This command changes nothing and builds no image, so deployed services with a `build` key are reported as "may
    change" unless you add --no-build.
    """
    if exit_code:
        click.get_current_context().invoke(deploy.plan, **params)
    else:
        deploy.show_plan(params)


class _LogsCommand(ProjectCommand):
    """Reads `-f` as --file if a YAML file name follows, as in the other short forms, and as --follow otherwise."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        words = [
            "--file" if word == "-f" and following.endswith((".yaml", ".yml")) else word
            for word, following in pairwise([*args, ""])
        ]
        return super().parse_args(ctx, words)


logs = _LogsCommand(
    "logs", params=_inherit_params(compose_logs), callback=compose_logs.callback, help=compose_logs.help
)
