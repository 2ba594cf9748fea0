"""Take a service of this host out of its cluster and off the host. Its data and settings stay.

The cluster's part, draining a node or leaving, is done by the commands that do it elsewhere, as somebody who is signed
in to that very cluster: this module finds out who that is, and does the host's part.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import click

from cloudless.adapters.host.durable import remove_durably
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.client.methods import LIST_MEMBERS, REVOKE_IDENTITY
from cloudless.cli.identity.contexts import Context, ContextFile
from cloudless.cli.install.first_admin import find_own_name, sign_in_here
from cloudless.cli.install.joining import open_client
from cloudless.cli.install.layout import COORDINATOR, Layout, unit_name
from cloudless.cli.install.settings_file import SettingsFile
from cloudless.cli.install.systemd import Systemd
from cloudless.cli.options.values import Options
from cloudless.core.identity.names import IdentityKind
from cloudless.errors import CloudlessError, Conflict, Denied, NotFound
from cloudless.rpc.v1.cluster_pb2 import ListMembersRequest
from cloudless.rpc.v1.identity_pb2 import RevokeIdentityRequest
from cloudless.settings import (
    AgentSettings,
    CoordinatorSettings,
    read_agent_settings,
    read_coordinator_settings,
)


@dataclass(frozen=True, slots=True)
class InstalledService:
    """One that `install` has set up on this host."""

    role: str
    layout: Layout

    def read_settings(self) -> CoordinatorSettings | AgentSettings:
        """Return its settings. Raises NotFound if there is no such service."""
        if not self.layout.unit_file(self.role).exists():
            raise NotFound(f"no {self.role} is installed as a service of this host")
        environ = SettingsFile(self.layout.settings_file(self.role)).read()
        return (read_coordinator_settings if self.role == COORDINATOR else read_agent_settings)(environ)

    def take_down(self) -> None:
        """Stop the service for good and remove its unit."""
        systemd, unit = Systemd(self.layout.booted), unit_name(self.role)
        if systemd.is_here:
            systemd.stop(unit)
        remove_durably(self.layout.unit_file(self.role))
        if systemd.is_here:
            systemd.forget(unit)


def require_others(settings: CoordinatorSettings | AgentSettings) -> None:
    """Raise Conflict if this host's coordinator says that it is the only one.

    It is asked under its own identity, so that no admin is made for a command that is then refused.
    """
    assert isinstance(settings, CoordinatorSettings)
    try:
        with open_client(settings, alone=True) as client:
            members = client.call(LIST_MEMBERS, ListMembersRequest()).members
    except CloudlessError:
        return  # others may answer for it
    if [member.name for member in members] == [settings.node_id]:
        raise refuse_last(settings.node_id)


def refuse_last(coordinator_id: str) -> Conflict:
    return Conflict(
        f"{coordinator_id} is the only coordinator: without it there is no cluster",
        hint="tasks run on, but nobody looks after them. To uninstall it all the same: --force",
    )


@contextmanager
def sign_in_to(settings: CoordinatorSettings | AgentSettings, layout: Layout) -> Iterator[str]:
    """Yield the context of the cluster that a service belongs to. Raises Denied if nobody is signed in to it.

    The current context may be another cluster, with a node of the same name. On a coordinator's host root may do
    anything anyway, and is signed in for as long as this takes: a host that was taken out keeps no admin.
    """
    if known := find_context_of(settings):
        yield known.name
        return
    if not layout.unit_file(COORDINATOR).exists():
        raise _nobody_signed_in(settings)
    coordinator = InstalledService(COORDINATOR, layout).read_settings()
    assert isinstance(coordinator, CoordinatorSettings)
    before = ContextFile().load().current
    # Root of another host may be signed in as root.
    sign_in_here(coordinator, f"{find_own_name()}.{coordinator.node_id}"[:63].rstrip(".-"))
    made = find_context_of(settings)
    if made is None:  # the coordinator here is another cluster's than the agent
        raise _nobody_signed_in(settings)
    try:
        yield made.name
    finally:
        _sign_out(made, before)


def find_context_of(settings: CoordinatorSettings | AgentSettings) -> Context | None:
    """Return the context of the cluster that a service belongs to, None if nobody is signed in to it here."""
    held = IdentityDir(settings.identity_dir).load()
    if held is None:
        return None
    book = ContextFile().load()
    ours = [one for one in book.contexts.values() if one.cluster_id == held.identity.cluster_id]
    return min(ours, key=lambda one: (one.name != book.current, one.name), default=None)


def _sign_out(context: Context, before: str) -> None:
    """Revoke the person of a context and forget it; `before` is the current context again.

    The only admin of a cluster stays one: nobody could let another one in.
    """
    file, name, person = ContextFile(), context.name, context.person
    request = RevokeIdentityRequest(kind=IdentityKind.PERSON.value, name=person, reason="was signed in to uninstall")
    options = Options(context=name)
    options.take_context()
    try:
        with options.client() as client:
            client.call(REVOKE_IDENTITY, request)
    except Denied:
        click.echo(f"you stay signed in here as {person} (context {name}), the only admin of this cluster", err=True)
    except CloudlessError as error:
        cure = f"cloudless identity revoke person {person}"
        click.echo(f"warning: {person} is still an admin: {error.message}. Where you are signed in: {cure}", err=True)
        file.forget(name)
    else:
        file.forget(name)
    book = file.load()
    if before in book.contexts:
        file.save(book.use(before))


def _nobody_signed_in(settings: CoordinatorSettings | AgentSettings) -> Denied:
    way_out = "cluster leave" if isinstance(settings, CoordinatorSettings) else "node drain --wait"
    return Denied(
        "nobody is signed in here to the cluster of this host",
        hint=f"run `cloudless {way_out} {settings.node_id}` where you are signed in, then this command with --force",
    )
