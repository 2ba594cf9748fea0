"""The `secret` commands, which manage secrets. Secret values are delivered to tasks and are never shown to users."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import SECRET
from cloudless.cli.options.secret_input import read_value
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import if_revision_option, request_id_option


@click.group(cls=LazyGroup)
def secret() -> None:
    """Manage secrets. Workloads in the same namespace can reference a secret, but users cannot read its value."""


@secret.command("set", cls=Command)
@click.argument("name", type=SECRET)
@click.option(
    "--file",
    "-f",
    metavar="FILE|-",
    help="File that contains the secret value. The content is stored unmodified. Use - for standard input. "
    "Default: prompt for the value.",
)
@click.option(
    "--no-rollout",
    is_flag=True,
    help="Do not restart the workloads that use the secret. To apply the new value later, run `cloudless "
    "workload restart NAME --new-values`.",
)
@if_revision_option("secret")
@request_id_option
@wait_options(600.0)
def set_(
    name: str, file: str | None, no_rollout: bool, if_revision: int, request_id: str, wait: bool, wait_timeout: float
) -> None:
    """Create or update secret NAME. Workloads that use the secret receive the new value through a rollout.

    The exit code is 10 if a rollout fails.
    """
    from cloudless.cli.interaction.rollout_waits import follow_rollouts
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.cli.output.secret_view import describe_set
    from cloudless.client.operations.secrets import set_secret
    from cloudless.core.keys import Kind
    from cloudless.core.secret_size_limits import LIMITS

    options = current()
    namespace, name = options.target(name)
    value = read_value(f"Value of {name}", file, LIMITS[Kind.SECRET].value_bytes_max, twice=True)
    with options.client() as client:
        response = set_secret(
            client, namespace, name, value, rollout=not no_rollout, request_id=request_id, if_revision=if_revision
        )
        show_done(options, "secret", qualified(namespace, name), describe_set(response, namespace))
        if wait:
            follow_rollouts(client, namespace, response.workloads, wait_timeout)


@secret.command("list", cls=Command)
def list_() -> None:
    """List secrets without their values. All namespaces are included unless you pass --namespace."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.secret_view import SECRETS
    from cloudless.client.operations.secrets import list_secrets

    options = current()
    with options.client() as client:
        secrets = list_secrets(client, options.namespace, read=options.read())
    show_list(options, SECRETS, secrets, empty="no secrets found; create one with `cloudless secret set NAME`")


@secret.command("delete", cls=Command)
@click.argument("names", type=SECRET, nargs=-1, required=True)
@accepts_yes
def delete(names: tuple[str, ...]) -> None:
    """Delete secrets and all their versions. A secret cannot be deleted while a workload uses it."""
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.secrets import delete_secret

    options = current()
    with options.client() as client, defer_errors() as attempt:
        for argument in names:
            with attempt():
                delete_secret(client, *options.target(argument))
                show_done(options, "secret", argument, "deleted")
