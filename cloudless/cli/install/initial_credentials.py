"""Create the initial credentials after a coordinator is installed. They are for the first administrator and for the
agent on the same host.

This grants no extra privileges, because root on a coordinator's host already has full access to the cluster. With
`sudo`, two users are signed in: root and the user who ran the command. The second sign-in runs as that user, so that
the user owns all resulting files and root never writes to the user's home directory.
"""

from __future__ import annotations

import itertools
import json
import os
import pwd
import subprocess
from collections.abc import Mapping, Sequence

import click

from cloudless.adapters.pki.certificate import read_certificates
from cloudless.adapters.pki.credentials import Credentials
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.install.executable import find_program
from cloudless.cli.install.readiness import open_client
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.client.identity.login import FIRST_TOKEN_TTL_S, create_first_token, sign_in
from cloudless.client.transport.rpc_catalog import CREATE_TOKEN
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import BadCredentials, CloudlessError, Unavailable
from cloudless.rpc.v1.identity_pb2 import CreateTokenRequest
from cloudless.rpc.v1.objects_pb2 import ROLE_AGENT
from cloudless.settings import CoordinatorSettings

DEFAULT_CONTEXT = "default"
LOGIN_TIMEOUT_S = 60.0


def sign_in_first_admin(settings: CoordinatorSettings, environ: Mapping[str, str]) -> None:
    """Sign in the user who runs the installer as the first administrator. Under `sudo`, the invoking user is signed in
    too. Users who are already signed in are skipped.

    Raises CloudlessError if the current user cannot be signed in.
    """
    current_user = find_current_user()
    coordinator = sign_in_locally(settings, current_user)
    sudo_user = environ.get("SUDO_USER", current_user)
    if sudo_user == current_user:
        return
    try:
        _sign_in_as(sudo_user, settings, coordinator)
    except (CloudlessError, KeyError, ValueError) as error:
        command = f"sudo cloudless token create --role admin --name {sudo_user}"
        click.echo(
            f"warning: signed in user {current_user}, but failed to sign in user {sudo_user}: {error}. To create a "
            f"token for {sudo_user}, run `{command}`",
            err=True,
        )


def create_agent_token(settings: CoordinatorSettings) -> str:
    """Create a join token for the agent on the coordinator's host.

    The agent has the same node ID as the coordinator.
    """
    request = CreateTokenRequest(
        role=ROLE_AGENT, ttl_s=FIRST_TOKEN_TTL_S, names=[settings.node_id], description="agent beside its coordinator"
    )
    with open_client(settings) as client:
        return client.call(CREATE_TOKEN, request).token


def sign_in_locally(settings: CoordinatorSettings, person: str) -> Credentials:
    """Sign in the current user as an administrator of the local coordinator's cluster.

    Does nothing if the user already has a context for that cluster. Returns the coordinator's credentials. `person` is
    the user's name in the cluster. Anyone who used that name before, for example on another host, is signed out. Raises
    BadCredentials or any error from signing in.
    """
    coordinator = IdentityDir(settings.identity_dir).load()
    if coordinator is None:
        raise BadCredentials(f"no identity found in {settings.identity_dir}")
    file = ContextFile()
    clusters_by_context = {
        context.name: context.cluster_id if is_same_cluster(file, context, coordinator) else ""
        for context in file.load().contexts.values()
    }
    name = _choose_context_name(clusters_by_context, settings, coordinator)
    if name:
        context = Context(
            name=name,
            coordinators=(settings.advertise_address, *settings.join_addresses),
            join_addresses=(*find_enrollment_addresses(settings), *settings.enrol_addresses),
        )
        sign_in(file, context, create_first_token(context, coordinator, person), person)
    return coordinator


def is_same_cluster(file: ContextFile, context: Context, service: Credentials) -> bool:
    """Return whether a context belongs to a service's cluster. A drill has its original's ID, but other CAs."""
    if context.cluster_id != service.identity.cluster_id:
        return False
    user = IdentityDir(file.identity_path(context.name)).load()
    return user is None or not set(read_certificates(user.roots_pem)).isdisjoint(read_certificates(service.roots_pem))


def find_current_user() -> str:
    return pwd.getpwuid(os.geteuid()).pw_name


def _sign_in_as(person: str, settings: CoordinatorSettings, coordinator: Credentials) -> None:
    """Sign in another Linux user as a cluster administrator. Raises Unavailable if it fails."""
    listed = json.loads(_run_as(person, ["context", "list", "-o", "json"], {}) or "[]")
    name = _choose_context_name({entry["name"]: entry["clusterId"] for entry in listed}, settings, coordinator)
    if name:
        context = Context(name=name, coordinators=(settings.advertise_address,))
        arguments = ["-c", settings.advertise_address, "login", "--name", person, "--as", name]
        arguments += [
            argument for address in find_enrollment_addresses(settings) for argument in ("--join-address", address)
        ]
        _run_as(person, arguments, {"CLOUDLESS_LOGIN_TOKEN": create_first_token(context, coordinator, person)})


def _choose_context_name(
    clusters_by_context: Mapping[str, str], settings: CoordinatorSettings, coordinator: Credentials
) -> str:
    """Choose an unused name for the new cluster's CLI context. Return "" if the cluster already has a context."""
    cluster_id = coordinator.identity.cluster_id
    if cluster_id in clusters_by_context.values():
        return ""
    numbered = (f"{cluster_id}-{number}" for number in itertools.count(2))
    candidates = itertools.chain((DEFAULT_CONTEXT, settings.node_id, cluster_id), numbered)
    return next(name for name in candidates if name not in clusters_by_context)


def find_enrollment_addresses(settings: CoordinatorSettings) -> tuple[str, ...]:
    """Return a one-element tuple with the address at which the coordinator accepts enrollment requests. Return an empty
    tuple if the coordinator uses the default enrollment port.
    """
    port = split_address(settings.enrol_address)[1]
    return () if port == ENROL_PORT else (join_address(split_address(settings.advertise_address)[0], port),)


def _run_as(person: str, arguments: Sequence[str], environ: Mapping[str, str]) -> str:
    """Run the cloudless CLI as another Linux user. Root's environment is not passed on. Raises Unavailable."""
    account = pwd.getpwnam(person)
    home = {"HOME": account.pw_dir, "USER": person, "PATH": os.defpath, "LANG": os.environ.get("LANG", "C.UTF-8")}
    try:
        result = subprocess.run(
            [*find_program(), *arguments],
            env={**home, **environ},
            user=account.pw_uid,
            group=account.pw_gid,
            extra_groups=os.getgrouplist(person, account.pw_gid),
            cwd="/",
            capture_output=True,
            text=True,
            timeout=LOGIN_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Unavailable(f"cannot sign in {person}: {error}") from error
    if result.returncode:
        raise Unavailable(f"cannot sign in {person}: {result.stderr.strip()}")
    return result.stdout
