"""The `events` command, which lists cluster events. With `--follow`, streaming continues if a coordinator fails."""

from __future__ import annotations

import itertools
import json
from typing import TYPE_CHECKING

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import is_given

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.objects_pb2 import EventRecord


@click.command(cls=Command)
@click.option("--follow", "-f", "--watch", is_flag=True, help="Keep printing new events until interrupted.")
@click.option(
    "--subject",
    default="",
    metavar="KIND/NAME",
    help="Show only events about this object, such as node/agent-1 or workload/web.",
)
@click.option(
    "--limit", type=click.IntRange(min=0), default=50, show_default=True, help="Number of past events to show."
)
@click.option(
    "--audit",
    "audit_s",
    type=Duration(),
    metavar="AGE",
    help="List who did what during this time, such as 12h or 90d. Other events last only one to two hours.",
)
def events(follow: bool, subject: str, limit: int, audit_s: int | None) -> None:
    """List events, newest last.

    With --namespace, only events for objects in that namespace are listed. Events for tasks that are no longer stored
    are then omitted. CLOUDLESS_NAMESPACE and the context's namespace do not filter events. If your identity is
    restricted to namespaces, only the events of those namespaces are listed.
    """
    from cloudless.cli.output.broken_pipe import require_reader
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.object_views import EVENTS
    from cloudless.client.operations.monitoring.events import EventFeed

    options = current()
    subject = _qualify_subject(options, subject)
    if audit_s is not None:
        if follow or is_given("limit"):
            raise click.UsageError("--audit cannot be combined with --follow or --limit")
        return _show_audit_trail(options, subject, audit_s)
    with options.client() as client:
        feed = EventFeed(client, subject=subject, namespace=options.namespace_option, limit=limit, read=options.read())
        if subject and not feed.has_events and (hint := _explain_no_events(client, subject)):
            click.echo(hint, err=True)
        if not follow:
            return show_list(options, EVENTS, feed.past)
        for event in itertools.chain(feed.past, feed.watch(before_poll=require_reader)):
            _print_line(options, event)
            require_reader()


def _show_audit_trail(options: Options, subject: str, age_s: int) -> None:
    import time

    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.identity_views import AUDIT_EVENTS
    from cloudless.client.operations.monitoring.events import list_audit_events

    since_ms = max(0, 1000 * (int(time.time()) - age_s))
    with options.client() as client:
        entries = list_audit_events(client, since_ms, subject=subject, namespace=options.namespace_option)
    show_list(options, AUDIT_EVENTS, entries)


def _qualify_subject(options: Options, subject: str) -> str:
    """Add the namespace to an event subject if the subject is a namespaced object. Events are stored with subjects in
    this form.
    """
    from cloudless.client.operations.monitoring.events import NAMESPACED_KINDS

    kind, slash, name = subject.partition("/")
    return f"{kind}/{'/'.join(options.target(name))}" if slash and kind in NAMESPACED_KINDS else subject


def _explain_no_events(client: Client, subject: str) -> str:
    """Return a hint if the subject's events are hidden from the user or the subject is in another namespace."""
    from cloudless.cli.options import name_completion as names
    from cloudless.client.identity.allowed_namespaces import list_bound_namespaces
    from cloudless.core.text.event_subjects import namespace_of_subject
    from cloudless.errors import CloudlessError

    try:
        bound = list_bound_namespaces(client)
    except CloudlessError:
        return ""
    kind, _, name = subject.partition("/")
    hints = []
    if bound and kind != "task" and namespace_of_subject(subject) not in bound:
        hints.append(
            f"the events of {subject} are hidden, because you can only access these namespaces: {', '.join(bound)}"
        )
    types = {t.kind: t for t in (names.WORKLOAD, names.VOLUME, names.SECRET, names.CONFIG, names.FOLDER)}
    if kind in types and (suggestion := names.suggest_namespace(click.get_current_context(), types[kind], name)):
        hints = [*(hints or [f"{kind} {name} does not exist"]), suggestion]
    return "; ".join(hints)


def _print_line(options: Options, event: EventRecord) -> None:
    import time

    from cloudless.cli.output.object_views import severity
    from cloudless.cli.output.serialization import to_plain
    from cloudless.cli.output.terminal import echo_lines
    from cloudless.core.text.folder_names import replace_folder_names

    if options.output == "json":
        # Print one object per line, because a JSON array cannot be closed while the stream is open.
        click.echo(json.dumps(to_plain(event), ensure_ascii=False))
    elif options.output == "yaml":
        import yaml

        echo_lines("---\n" + yaml.safe_dump(to_plain(event), sort_keys=False))
    elif options.output == "name":
        click.echo(f"event/{event.id}")
    else:
        at = time.strftime("%H:%M:%S", time.localtime(event.at_ms / 1000))
        message = replace_folder_names(event.message)
        click.echo(f"{at}  {severity(event):<7}  {event.kind:<20}  {event.subject:<28}  {message}")
