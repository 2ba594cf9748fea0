"""`config set|list|get|delete`: configuration files that tasks get, and everybody in the namespace can read."""

from __future__ import annotations

from base64 import b64encode

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.applicability import no_names
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.hidden_value import read_value
from cloudless.cli.options.names import CONFIG


@click.group(cls=LazyGroup, aliases={"create": "set"})
def config() -> None:
    """Manage configuration files. Workloads of the same namespace name them in `files`."""


@config.command("set", cls=Command)
@click.argument("name", type=CONFIG)
@click.option(
    "--file", "-f", required=True, metavar="FILE|-", help="Take the content from a file, or with - from standard input."
)
@click.option("--no-rollout", is_flag=True, help="Only store it: `workload restart NAME --new-values` rolls it out.")
@click.option("--if-revision", default=0, metavar="N", help="Apply only if the file is still at revision N.")
@click.option(
    "--request-id", default="", metavar="ID", help="Request id. Retrying with the same id has no second effect."
)
def set_(name: str, file: str, no_rollout: bool, if_revision: int, request_id: str) -> None:
    """Store file NAME, or give it new content. Workloads that use it get that by a rollout."""
    from cloudless.cli.client.methods import SET_CONFIG
    from cloudless.cli.operations.early_warnings import warn_about_ephemeral_paths
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.secret_view import describe_set
    from cloudless.cli.output.views import qualified
    from cloudless.core.keys import Kind
    from cloudless.core.value_limits import LIMITS
    from cloudless.rpc.v1.common_pb2 import WriteOptions
    from cloudless.rpc.v1.secret_pb2 import SetConfigRequest

    options = current()
    namespace, name = options.target(name)
    written = WriteOptions(request_id=request_id, if_revision=if_revision)
    value = read_value(name, file, LIMITS[Kind.CONFIG].value_bytes_max)
    request = SetConfigRequest(options=written, namespace=namespace, name=name, value=value, no_rollout=no_rollout)
    with options.client() as client:
        answer = client.call(SET_CONFIG, request)
        warn_about_ephemeral_paths(client, namespace, answer.workloads)
    show_done(options, "config", qualified(namespace, name), describe_set(answer, namespace))


@config.command("list", cls=Command)
def list_configs() -> None:
    """List the configuration files of all namespaces, or of --namespace."""
    from cloudless.cli.client.methods import LIST_CONFIGS
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.secret_view import CONFIGS
    from cloudless.rpc.v1.secret_pb2 import ListConfigsRequest

    options = current()
    request = ListConfigsRequest(read=options.read(), namespace=options.namespace)
    with options.client() as client:
        found = client.call(LIST_CONFIGS, request).configs
    show_list(options, CONFIGS, found, empty="no configuration files: `cloudless config set NAME -f FILE`")


@config.command("get", cls=Command)
@click.argument("name", type=CONFIG)
@click.option("--version", default=0, metavar="N", help="An earlier version instead of the newest.")
@no_names
def get(name: str, version: int) -> None:
    """Print the content of file NAME. With -o json or yaml: with what is known of it, as base64."""
    from cloudless.cli.client.methods import GET_CONFIG
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.plain import to_plain
    from cloudless.cli.output.terminal import echo_bytes
    from cloudless.rpc.v1.secret_pb2 import GetConfigRequest

    options = current()
    namespace, name = options.target(name)
    request = GetConfigRequest(read=options.read(), namespace=namespace, name=name, version=version)
    with options.client() as client:
        answer = client.call(GET_CONFIG, request)
    if options.output in ("json", "yaml"):
        value = b64encode(answer.value).decode()
        show_plain(options, {**to_plain(answer.config), "version": answer.version, "value": value})
    else:
        echo_bytes(answer.value)


@config.command("delete", cls=Command)
@click.argument("names", type=CONFIG, nargs=-1, required=True)
@accepts_yes
def delete(names: tuple[str, ...]) -> None:
    """Delete configuration files with all their versions. Refused while a workload uses one."""
    from cloudless.cli.client.methods import DELETE_CONFIG
    from cloudless.cli.operations.several import several
    from cloudless.cli.output.formats import show_done
    from cloudless.rpc.v1.secret_pb2 import DeleteConfigRequest

    options = current()
    with options.client() as client, several() as attempt:
        for given in names:
            with attempt():
                namespace, name = options.target(given)
                client.call(DELETE_CONFIG, DeleteConfigRequest(namespace=namespace, name=name))
                show_done(options, "config", given, "deleted")
