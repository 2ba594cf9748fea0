"""Replace the recovery key, with the identity on a coordinator's disk as proof of root access to its host.

The new key is durable in the admin's file before the cluster receives it, and is sent on standard input.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import click

from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.install.readiness import open_client
from cloudless.cli.install.service_paths import COORDINATOR, Layout
from cloudless.cli.install.settings_file import SettingsFile
from cloudless.cli.interaction.recovery_key import create_key_file, warn_about_key_location
from cloudless.cli.machines.cluster_hosts import ClusterHosts, open_cluster_hosts
from cloudless.cli.machines.install_bundle import PROGRAM
from cloudless.cli.machines.recovery_source import read_key
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import confirm_plan, describe_cluster
from cloudless.cli.options.ssh_access import SshAccess
from cloudless.client.operations.backups.volumes import recovery_keys
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.quantities import format_size
from cloudless.core.text.recovery_keys import KEY_BYTES, encode_recovery_key, explain_malformed_key
from cloudless.errors import BackupError, BadCredentials, CloudlessError, Conflict, Unavailable, UserError
from cloudless.rpc.v1.volume_backup_pb2 import GetKeyReplacementResponse
from cloudless.settings import read_coordinator_settings

_PROCEDURE = "docs/guides/security.md#respond-to-a-compromised-coordinator"


def replace_key(
    options: Options, access: SshAccess | Path, key_file: Path, *, leaked: bool, yes: bool
) -> GetKeyReplacementResponse:
    """Return once the new key opens the existing backups. `access` can be a local coordinator's identity directory."""
    existing_key = _read_existing_key(key_file)
    with options.client() as client:
        status = recovery_keys.get_replacement(client)
        if leaked and status.leak_obstacle:
            raise Conflict(f"cannot replace the leaked key yet: {status.leak_obstacle}", hint=f"finish {_PROCEDURE}")
        with _open_coordinator(options, access, leaked=leaked) as send_key:
            click.echo(f"Plan for the recovery key of cluster {describe_cluster()}:", err=True)
            for line in _describe_plan(status, key_file, has_key=bool(existing_key), leaked=leaked):
                click.echo(f"  {line}", err=True)
            confirm_plan("Replace the recovery key?", yes=yes)
            send_key(existing_key or _create_key(key_file))
        return recovery_keys.wait_until_added(client)


def send_to_installed_coordinator(key: str, *, leaked: bool) -> None:
    """The part of a replacement that runs as root on the coordinator's host."""
    settings = read_coordinator_settings(SettingsFile(Layout().settings_file(COORDINATOR)).read())
    with open_client(settings) as coordinator:
        recovery_keys.start_replacement(coordinator, key, leaked=leaked)


@contextmanager
def _open_coordinator(options: Options, access: SshAccess | Path, *, leaked: bool) -> Iterator[Callable[[str], None]]:
    if isinstance(access, SshAccess):
        with open_cluster_hosts(options, access) as hosts:
            yield partial(_send_over_ssh, _connect_to_coordinator(hosts), leaked=leaked)
        return
    if (credentials := IdentityDir(access).load()) is None:
        raise BadCredentials(f"no identity found in {access}", hint="specify a coordinator's `identity` directory")
    with Client(options.addresses(), credentials=credentials) as coordinator:
        yield partial(recovery_keys.start_replacement, coordinator, leaked=leaked)


def _connect_to_coordinator(hosts: ClusterHosts) -> Machine:
    errors: list[CloudlessError] = []
    for host in hosts.hosts.values():
        if host.member is not None:
            try:
                return hosts.connect(host)
            except CloudlessError as error:
                errors.append(error)
    reasons = "; ".join(error.message for error in errors)
    raise Unavailable(
        f"replacing the recovery key needs SSH access to a coordinator: {reasons}",
        hint=errors[0].hint if errors else "",
    )


def _send_over_ssh(machine: Machine, key: str, *, leaked: bool) -> None:
    arguments = [PROGRAM, "backup", "key", "--on-coordinator", *["--leaked"] * leaked]
    result = machine.ssh.run(machine.as_root(arguments), key.encode())
    if result.code:
        reason = " ".join(result.err.split()).removeprefix("error: ")
        raise BackupError(
            f"the replacement was not confirmed by {machine.ssh.target}: {reason}",
            hint="keep the key file, fix the cause and run the command again",
        )


def _read_existing_key(key_file: Path) -> str:
    """Return the key that an interrupted attempt has saved, or ""."""
    if not os.path.lexists(key_file):
        return ""
    key = read_key(key_file, "--save-key") if key_file.is_file() and key_file.stat().st_size else ""
    if explain_malformed_key(key):
        raise UserError(f"{key_file} already exists, and contains no recovery key", hint="choose a new file")
    return key


def _create_key(key_file: Path) -> str:
    key = encode_recovery_key(os.urandom(KEY_BYTES))
    try:
        create_key_file(key_file, key)
    except OSError as error:
        message = f"nothing was changed, because {key_file} cannot be written: {error.strerror}"
        raise UserError(message, hint="choose another file") from error
    return key


def _describe_plan(status: GetKeyReplacementResponse, key_file: Path, *, has_key: bool, leaked: bool) -> Iterator[str]:
    yield f"Use the key that is already in {key_file} as the new key." if has_key else f"Write a new key to {key_file}."
    yield from warn_about_key_location(key_file)
    yield "Add the new key to the existing backups, and send a notification. No backup is deleted."
    if leaked:
        yield f"Store all further backups in new repositories. This uploads up to {format_size(status.upload_bytes)}."
    yield "Remove the old key once you have tested the new key and a complete backup exists."
    for name in status.append_only_targets:
        yield f"The old key cannot be removed from the append-only target {name}."
    if leaked:
        yield f"An intruder can read the new key unless you have completed {_PROCEDURE}:"
        yield from (f"  {change}" for change in status.credential_changes)
    else:
        yield "Someone who has used the old key can still read new backups. To prevent that, add --leaked."
