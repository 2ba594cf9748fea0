"""The `namespace` commands, which list namespaces and configure their security settings. The limits apply to users who
are bound to the namespace.
"""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NAMESPACE
from cloudless.cli.options.write_options import if_revision_option, request_id_option


@click.group(cls=LazyGroup)
def namespace() -> None:
    """List namespaces and change their settings."""


@namespace.command("list", cls=Command)
def list_() -> None:
    """List the namespaces that contain workloads or have custom settings."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.object_views import NAMESPACES
    from cloudless.client.operations.namespaces import list_namespaces

    options = current()
    with options.client() as client:
        namespaces = list_namespaces(client, options.namespace, read=options.read())
    show_list(
        options,
        NAMESPACES,
        namespaces,
        empty="no namespaces found; a namespace is created automatically when you apply a workload to it",
    )


@namespace.command("set", cls=Command)
@click.argument("name", type=NAMESPACE)
@click.option(
    "--privileged/--no-privileged",
    default=None,
    help="Allow users who are restricted to this namespace to run privileged workloads, for example as root "
    "or with host paths. Default: no",
)
@click.option(
    "--priority-max",
    type=click.IntRange(0, 1000),
    metavar="N",
    help="Maximum workload priority (0 to 1000) for users who are restricted to this namespace. Default: 0",
)
@if_revision_option("settings")
@request_id_option
def set_(name: str, privileged: bool | None, priority_max: int | None, if_revision: int, request_id: str) -> None:
    """Change the settings of namespace NAME. The namespace does not need to contain workloads yet."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.namespaces import configure_namespace

    if privileged is None and priority_max is None:
        raise click.UsageError("no settings were specified; run `cloudless namespace set --help` to list them")
    options = current()
    with options.client() as client:
        configure_namespace(
            client,
            name,
            privileged=privileged,
            priority_max=priority_max,
            request_id=request_id,
            if_revision=if_revision,
        )
    changes = [] if privileged is None else ["privileged" if privileged else "not privileged"]
    changes += [] if priority_max is None else [f"priority up to {priority_max}"]
    show_done(options, "namespace", name, ", ".join(changes))
