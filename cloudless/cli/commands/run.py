"""`coordinator run` and `agent run`: start the servers of this package in this process. `install` is in `install`.

They take their settings from CLOUDLESS_* variables, not from options, so that a unit file, a container and a
shell start them the same way.
"""

from __future__ import annotations

import gc
import importlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from cloudless.cli.collector import collect_as_usual
from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.applicability import rejects_cluster
from cloudless.cli.options.env_files import env_file_option, read_env_files
from cloudless.cli.output.terminal import release_terminal


def _supervised_option(command: Callable[..., Any]) -> Callable[..., Any]:
    return click.option(
        "--supervised",
        is_flag=True,
        help="For services that are started again: exit with 3 instead of 8 where that may help, as with a taken port.",
    )(command)


def _take_settings(files: tuple[Path, ...]) -> None:
    """Put what the files say into the environment. Raises BadSettings."""
    for name, value in read_env_files(files).items():
        os.environ.setdefault(name, value)


def _run(module: str, supervised: bool) -> int:
    release_terminal()
    collect_as_usual()
    # By name: the command line and the servers are independent siblings, and the servers are slow to import.
    gc.disable()  # nothing that is imported is garbage: to look for some takes a sixth of the time
    program = importlib.import_module(module)
    gc.freeze()
    gc.enable()
    code = program.main(supervised=supervised)
    return code if isinstance(code, int) else 0


_INSTALL = "cloudless.cli.commands.install"


@click.group(
    cls=LazyGroup,
    lazy={
        "install": (f"{_INSTALL}:install_coordinator", "Install a coordinator as a service of this host."),
        "uninstall": (f"{_INSTALL}:uninstall_coordinator", "Let it leave the cluster, and remove the service."),
    },
)
def coordinator() -> None:
    """Install or run a coordinator: one member of the control plane, with its own etcd."""


@coordinator.command(
    "run",
    epilog="Required: CLOUDLESS_NODE_ID and, with an empty data directory, one of CLOUDLESS_BOOTSTRAP=true, "
    "CLOUDLESS_RAFT_JOIN_ADDR, or CLOUDLESS_BOOTSTRAP_EXPECT=3 with CLOUDLESS_RAFT_JOIN_ADDR. All others: "
    "docs/reference/settings.md",
)
@env_file_option
@_supervised_option
@click.pass_context
@rejects_cluster("a server reads its coordinators from the setting CLOUDLESS_RAFT_JOIN_ADDR.")
def run_coordinator(ctx: click.Context, env_files: tuple[Path, ...], supervised: bool) -> None:
    """Run a coordinator in the foreground until SIGTERM or SIGINT."""
    _take_settings(env_files)
    ctx.exit(_run("cloudless.coordinator.main", supervised))


@click.group(
    cls=LazyGroup,
    lazy={
        "install": (f"{_INSTALL}:install_agent", "Install an agent as a service of this host."),
        "uninstall": (f"{_INSTALL}:uninstall_agent", "Drain its node, and remove the service."),
    },
)
def agent() -> None:
    """Install or run an agent, which runs the tasks of one node."""


@agent.command(
    "run",
    epilog="Required: CLOUDLESS_NODE_ID and CLOUDLESS_COORDINATOR_ADDR (HOST:PORT,…). "
    "All others: docs/reference/settings.md",
)
@env_file_option
@_supervised_option
@click.pass_context
@rejects_cluster("a server reads its coordinators from the setting CLOUDLESS_COORDINATOR_ADDR.")
def run_agent(ctx: click.Context, env_files: tuple[Path, ...], supervised: bool) -> None:
    """Run an agent in the foreground until SIGTERM or SIGINT."""
    _take_settings(env_files)
    ctx.exit(_run("cloudless.agent.main", supervised))
