"""Uninstall a coordinator or an agent from the local host, keeping its data and settings.

The regular commands for draining a node or leaving the cluster make the changes in the cluster. They must run as a user
who is signed in to the service's own cluster. This module selects that user's context and makes the changes on the
host.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import click

from cloudless.adapters.host.durable_files import remove_durably
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.install.initial_credentials import find_current_user, is_same_cluster, sign_in_locally
from cloudless.cli.install.readiness import open_client
from cloudless.cli.install.service_paths import COORDINATOR, Layout, unit_name
from cloudless.cli.install.settings_file import SettingsFile
from cloudless.cli.install.systemd import Systemd
from cloudless.cli.options.client_options import Options
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.transport.rpc_catalog import REVOKE_IDENTITY
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.errors import CloudlessError, Conflict, Denied, NotFound
from cloudless.rpc.v1.identity_pb2 import RevokeIdentityRequest
from cloudless.settings import (
    AgentSettings,
    CoordinatorSettings,
    read_agent_settings,
    read_coordinator_settings,
)


@dataclass(frozen=True, slots=True)
class InstalledService:
    """A service that the `install` command has set up on this host."""

    role: str
    layout: Layout

    def read_settings(self) -> CoordinatorSettings | AgentSettings:
        """Read and parse the settings file of the installed coordinator or agent. Raises NotFound if the service is not
        installed.
        """
        if not self.layout.unit_file(self.role).exists():
            raise NotFound(f"no {self.role} is installed as a service on this host")
        environ = SettingsFile(self.layout.settings_file(self.role)).read()
        return (read_coordinator_settings if self.role == COORDINATOR else read_agent_settings)(environ)

    def uninstall(self) -> None:
        """Stop and disable the service, and remove its unit file and its needrestart exemption."""
        systemd, unit = Systemd(self.layout.booted), unit_name(self.role)
        if systemd.is_available:
            systemd.stop(unit)
        self.layout.needrestart_file(self.role).unlink(missing_ok=True)
        remove_durably(self.layout.unit_file(self.role))
        if systemd.is_available:
            systemd.unload(unit)


def require_other_coordinators(settings: CoordinatorSettings | AgentSettings) -> None:
    """Raise Conflict if the local coordinator is the only coordinator in its cluster.

    The query uses the coordinator's own identity, so that no administrator is created for a command that then fails.
    """
    assert isinstance(settings, CoordinatorSettings)
    try:
        with open_client(settings, alone=True) as client:
            members = list_members(client).members
    except CloudlessError:
        return  # The other coordinators may still respond.
    if [member.name for member in members] == [settings.node_id]:
        raise last_coordinator_error(settings.node_id)


def last_coordinator_error(coordinator_id: str) -> Conflict:
    return Conflict(
        f"{coordinator_id} is the cluster's only coordinator",
        hint="use --force to uninstall it anyway; tasks will keep running, but the cluster will no longer manage them",
    )


@contextmanager
def use_cluster_context(settings: CoordinatorSettings | AgentSettings, layout: Layout) -> Iterator[str]:
    """Yield the name of a CLI context that connects to the cluster that the local coordinator or agent belongs to.

    The current context is not used automatically, because it may point to another cluster that has a node with the same
    name. On a coordinator's host, root already has full access and is signed in temporarily, so that no administrator
    credentials remain on the removed host. Raises Denied if no context is available.
    """
    if existing := find_cluster_context(settings):
        yield existing.name
        return
    if not layout.unit_file(COORDINATOR).exists():
        raise _not_signed_in_error(settings)
    coordinator = InstalledService(COORDINATOR, layout).read_settings()
    assert isinstance(coordinator, CoordinatorSettings)
    previous = ContextFile().load().current
    # Include the node ID, because root on another host may already be signed in as "root".
    sign_in_locally(coordinator, f"{find_current_user()}.{coordinator.node_id}"[:63].rstrip(".-"))
    temporary = find_cluster_context(settings)
    if temporary is None:  # The local coordinator and the agent belong to different clusters.
        raise _not_signed_in_error(settings)
    try:
        yield temporary.name
    finally:
        _sign_out(temporary, previous)


def find_cluster_context(settings: CoordinatorSettings | AgentSettings) -> Context | None:
    """Return the saved CLI context for the cluster of an installed service, or None."""
    credentials = IdentityDir(settings.identity_dir).load()
    if credentials is None:
        return None
    file = ContextFile()
    config = file.load()
    matches = [context for context in config.contexts.values() if is_same_cluster(file, context, credentials)]
    return min(matches, key=lambda context: (context.name != config.current, context.name), default=None)


def _sign_out(context: Context, previous: str) -> None:
    """Remove the temporary context that was created for the uninstallation.

    This revokes the context's user and switches back to the `previous` context.

    The only administrator of a cluster stays signed in, because no one else could create a new administrator.
    """
    file, name, person = ContextFile(), context.name, context.person
    request = RevokeIdentityRequest(kind=IdentityKind.PERSON.value, name=person, reason="was signed in to uninstall")
    options = Options(context=name)
    options.apply_context()
    try:
        with options.client() as client:
            client.call(REVOKE_IDENTITY, request)
    except Denied:
        click.echo(
            f"user {person} (context {name}) was not signed out, because this user is the cluster's only admin "
            "with a certificate",
            err=True,
        )
    except CloudlessError as error:
        command = f"cloudless identity revoke person {person}"
        click.echo(
            f"warning: cannot revoke the temporary admin identity {person}: {error.message}. To revoke it, run "
            f"`{command}` on a machine where you are signed in",
            err=True,
        )
        file.remove(name)
    else:
        file.remove(name)
    config = file.load()
    if previous in config.contexts:
        file.save(config.use(previous))


def _not_signed_in_error(settings: CoordinatorSettings | AgentSettings) -> Denied:
    command = "cluster leave" if isinstance(settings, CoordinatorSettings) else "node drain"
    return Denied(
        "you are not signed in to the cluster that this host belongs to",
        hint=f"first run `cloudless {command} {settings.node_id}` on a signed-in machine to take this host out "
        "of service, then uninstall with --force",
    )
