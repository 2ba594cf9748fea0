"""The group `compose`, and its commands by name."""

from __future__ import annotations

import click

from cloudless.cli.commands.compose.options import build_project_options
from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.global_options import build_options

_HERE = "cloudless.cli.commands.compose"
_LAZY = {
    "up": (f"{_HERE}.deploy:up", "Build, push and start the services, or update them."),
    "plan": (f"{_HERE}.deploy:plan", "Show what `up` would change."),
    "down": (f"{_HERE}.deploy:down", "Remove the services; their volumes stay."),
    "convert": (f"{_HERE}.files:convert", "Print the manifests that the files come to."),
    "config": (f"{_HERE}.files:config", "Print the files merged, with their variables filled in."),
    "ps": (f"{_HERE}.services:ps", "List the tasks of the services."),
    "ls": (f"{_HERE}.services:ls", "List the projects of the cluster."),
    "logs": (f"{_HERE}.services:logs", "Print the output of services."),
    "stop": (f"{_HERE}.services:stop", "Stop services, without removing them."),
    "start": (f"{_HERE}.services:start", "Start services that are stopped or have ended."),
    "restart": (f"{_HERE}.services:restart", "Replace the tasks of services by new ones."),
    "exec": (f"{_HERE}.commands:exec_", "Run a command in a running task of a service."),
    "run": (f"{_HERE}.commands:run", "Run a command once, in a new task with a service's settings."),
    "build": (f"{_HERE}.images:build", "Build the images of services, and push them to the cluster."),
    "pull": (f"{_HERE}.images:pull", "Have the nodes fetch the images of services anew."),
}


@click.group(cls=LazyGroup, lazy=_LAZY, params=[*build_project_options(), *build_options(on_program=False)])
def compose() -> None:
    """Run the project of a Compose file: it becomes a namespace, and each service a workload.

    Every line works as in Compose, or is refused with its place in the file. -n chooses another namespace.
    """
