"""The `notify` commands, which manage the destinations of notifications and heartbeats."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import DESTINATION
from cloudless.cli.options.secret_input import read_text_value
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace

URL_FILE_BYTES_MAX = 16_384
_not_namespaced = ignores_namespace("destinations receive the problems of all namespaces.")


@click.group(cls=LazyGroup)
def notify() -> None:
    """Send the cluster's problems to email, chat or a webhook. These commands require the admin role."""


@notify.command("add", cls=Command)
@click.argument("name", type=DESTINATION)
@click.argument("url", required=False)
@click.option("--file", "-f", metavar="FILE|-", help="File to read the URL from. Use - for standard input.")
@click.option(
    "--heartbeat",
    is_flag=True,
    help="Request this HTTP or HTTPS URL once a minute, so that a monitoring service can detect a total outage.",
)
@cluster_wide
def add(name: str, url: str | None, file: str | None, heartbeat: bool) -> None:
    """Add a destination, or replace the URL of the destination NAME.

    URL is an Apprise URL, such as ntfys://HOST/TOPIC or jsons://HOST/PATH. It is stored encrypted. Omit URL to enter
    it at a hidden prompt.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.monitoring.notifications import set_destination

    if url is not None and file is not None:
        raise click.UsageError("URL cannot be combined with --file; specify only one of them")
    if "://" in name:
        raise click.UsageError("the destination needs a name; run `cloudless notify add NAME URL`")
    options, url = current(), _read_url(name, file) if url is None else url
    with options.client() as client:
        replaced = set_destination(client, name, url, heartbeat=heartbeat)
    show_done(options, "destination", name, "updated" if replaced else "added")
    click.echo(f"To check the destination, run `cloudless notify test {name}`.", err=True)


def _read_url(name: str, file: str | None) -> str:
    return read_text_value(f"URL of {name}", file, URL_FILE_BYTES_MAX).strip()


@notify.command("list", cls=Command)
@_not_namespaced
def list_all() -> None:
    """List the destinations and the results of their last deliveries. URLs are never shown."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.notification_view import DESTINATIONS
    from cloudless.client.operations.monitoring.notifications import list_destinations

    options = current()
    with options.client() as client:
        destinations = list_destinations(client, read=options.read())
    empty = "no destinations found; add one with `cloudless notify add NAME URL`"
    show_list(options, DESTINATIONS, destinations, empty=empty)


@notify.command("test", cls=Command)
@click.argument("name", type=DESTINATION)
@_not_namespaced
def send_test(name: str) -> None:
    """Send a test message or a heartbeat from a coordinator to the destination NAME."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.monitoring.notifications import send_test_notification

    options = current()
    with options.client() as client:
        send_test_notification(client, name, read=options.read())
    show_done(options, "destination", name, "accepted the test")


@notify.command("delete", cls=Command)
@click.argument("name", type=DESTINATION)
@accepts_yes
@cluster_wide
def delete(name: str) -> None:
    """Delete the destination NAME and its undelivered notifications."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.monitoring.notifications import delete_destination

    options = current()
    with options.client() as client:
        delete_destination(client, name)
    show_done(options, "destination", name, "deleted")
