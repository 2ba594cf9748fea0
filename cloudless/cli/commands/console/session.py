"""The `console session` commands, which list and revoke console sessions and unused links."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace


@click.group(cls=LazyGroup)
def session() -> None:
    """List and revoke console sessions and unused links."""


@session.command("list", cls=Command)
@ignores_namespace("sessions are cluster-wide and do not belong to a namespace.")
def list_command() -> None:
    """List your sessions and unused links. For an admin, the list covers all users."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.sign_in_views import SESSIONS
    from cloudless.client.operations.identity.sign_in import list_sessions

    options = current()
    with options.client() as client:
        sessions = list_sessions(client, options.read())
    show_list(
        options, SESSIONS, sessions, empty="no sessions found; create a sign-in link with `cloudless console link`"
    )


@session.command("revoke", cls=Command)
@click.argument("ids", nargs=-1, required=True)
@accepts_yes
@cluster_wide
def revoke(ids: tuple[str, ...]) -> None:
    """Revoke sessions or unused links. The open terminals and streams of the sessions are closed.

    The join tokens and unused links that a session created stop working. The users and CI credentials that it
    created keep their access; review them with `cloudless identity list`.
    """
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.identity.sign_in import revoke_session

    with current().client() as client, defer_errors() as attempt:
        for session_id in (text.removeprefix("session/") for text in ids):
            with attempt():
                revoke_session(client, session_id)
                show_done(current(), "session", session_id, "revoked")
