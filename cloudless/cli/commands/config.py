"""The `config` commands, which manage configuration files for tasks.

Everyone with access to a namespace can read its configuration files.
"""

from __future__ import annotations

from base64 import b64encode

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import CONFIG
from cloudless.cli.options.secret_input import read_value
from cloudless.cli.options.unsupported_options import no_names
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import request_id_option


@click.group(cls=LazyGroup)
def config() -> None:
    """Manage configuration files. Workloads in the same namespace can reference them under `files`."""


@config.command("set", cls=Command)
@click.argument("name", type=CONFIG)
@click.option(
    "--file", "-f", required=True, metavar="FILE|-", help="File to read the content from. Use - for standard input."
)
@click.option(
    "--no-rollout",
    is_flag=True,
    help="Store the file without restarting the workloads that use it. To roll out the change later, run "
    "`workload restart NAME --new-values`.",
)
@click.option(
    "--if-revision",
    default=0,
    metavar="N",
    help="Apply the change only if the configuration file is still at revision N.",
)
@request_id_option
@wait_options(600.0)
def set_(
    name: str, file: str, no_rollout: bool, if_revision: int, request_id: str, wait: bool, wait_timeout: float
) -> None:
    """Create or update configuration file NAME. Workloads that use it get the new content through a rollout.

    The exit code is 10 if a rollout fails.
    """
    from cloudless.cli.interaction.rollout_waits import follow_rollouts
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.cli.output.secret_view import describe_set
    from cloudless.client.operations.secrets import set_config
    from cloudless.core.keys import Kind
    from cloudless.core.secret_size_limits import LIMITS

    options = current()
    namespace, name = options.target(name)
    value = read_value(name, file, LIMITS[Kind.CONFIG].value_bytes_max)
    with options.client() as client:
        response = set_config(
            client, namespace, name, value, rollout=not no_rollout, request_id=request_id, if_revision=if_revision
        )
        show_done(options, "config", qualified(namespace, name), describe_set(response, namespace))
        if wait:
            follow_rollouts(client, namespace, response.workloads, wait_timeout)


@config.command("list", cls=Command)
def list_() -> None:
    """List the configuration files stored in the cluster. All namespaces are included unless you pass --namespace."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.secret_view import CONFIGS
    from cloudless.client.operations.secrets import list_configs

    options = current()
    with options.client() as client:
        configs = list_configs(client, options.namespace, read=options.read())
    show_list(
        options,
        CONFIGS,
        configs,
        empty="no configuration files found; create one with `cloudless config set NAME -f FILE`",
    )


@config.command("get", cls=Command)
@click.argument("name", type=CONFIG)
@click.option("--version", default=0, metavar="N", help="Print this version instead of the latest version.")
@no_names
def get(name: str, version: int) -> None:
    """Print the content of configuration file NAME.

    With -o json or -o yaml, the output includes the metadata, and the content is base64-encoded.
    """
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.serialization import to_plain
    from cloudless.cli.output.terminal import echo_bytes
    from cloudless.client.operations.secrets import get_config

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        response = get_config(client, namespace, name, version=version, read=options.read())
    if options.output in ("json", "yaml"):
        value = b64encode(response.value).decode()
        show_plain(options, {**to_plain(response.config), "version": response.version, "value": value})
    else:
        echo_bytes(response.value)


@config.command("delete", cls=Command)
@click.argument("names", type=CONFIG, nargs=-1, required=True)
@accepts_yes
def delete(names: tuple[str, ...]) -> None:
    """Delete configuration files and all their versions. A file cannot be deleted while a workload uses it."""
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.secrets import delete_config

    options = current()
    with options.client() as client, defer_errors() as attempt:
        for argument in names:
            with attempt():
                delete_config(client, *options.target(argument))
                show_done(options, "config", argument, "deleted")
