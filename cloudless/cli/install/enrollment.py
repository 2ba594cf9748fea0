"""Obtain this host's TLS identity with a join token. This happens before the service starts.

The token is therefore never stored in a file or an environment variable, and an invalid token is reported immediately.
The identity is saved in the directory from which the service loads it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

import click

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.identity_client import call_identity_service
from cloudless.adapters.pki.certificate import pin_of, read_certificates
from cloudless.adapters.pki.cluster_key_store import Vault, read_handover
from cloudless.adapters.pki.credentials import Credentials
from cloudless.adapters.pki.enrollment import enroll, reenroll
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.adapters.seeds.dns_lookup import NetworkLookup
from cloudless.adapters.seeds.enrollment_addresses import EnrollmentAddresses
from cloudless.core.identity.join_tokens import parse_token
from cloudless.core.model import Role
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import (
    BadCredentials,
    CloudlessError,
    CommitUncertain,
    Conflict,
    Denied,
    Unauthenticated,
    Unavailable,
)
from cloudless.settings import AgentSettings, CoordinatorSettings

ENROLL_TIMEOUT_S = 20.0
"""The timeout is long enough for a coordinator that has just started, and it ends the wait for a mistyped address."""
RETRY_DELAY_S = 1.0


def enroll_host(settings: CoordinatorSettings | AgentSettings, token: str) -> None:
    """Use a join token to enroll this host in a cluster. Do nothing if the host already has a valid identity in that
    cluster.

    Raises Conflict if the host belongs to another cluster, BadCredentials if the token is malformed, and Unavailable if
    no coordinator responds. If the cluster rejects the token, its error is raised.
    """
    directory = IdentityDir(settings.identity_dir)
    existing = directory.load()
    if existing is not None:
        require_same_cluster(existing, token, settings)
        if isinstance(settings, CoordinatorSettings):
            return  # A coordinator signs its own certificates.
    role = Role.COORDINATOR if isinstance(settings, CoordinatorSettings) else Role.AGENT
    seeds = settings.join_addresses if isinstance(settings, CoordinatorSettings) else settings.coordinators
    endpoints = EnrollmentAddresses(
        settings.enrol_addresses, seeds, ENROL_PORT, NetworkLookup(settings.dns_servers), SystemClock()
    )
    vault = Vault(settings.identity_dir)

    async def ask() -> None:
        addresses = await endpoints.find()
        if existing is not None:
            try:
                await reenroll(directory, existing, addresses, call_identity_service)
                return
            except (Denied, Unauthenticated):
                pass  # The identity was revoked, so enroll again with the token.
        await enroll(
            directory,
            token,
            settings.node_id,
            role,
            addresses,
            call_identity_service,
            lambda handover, identity: vault.save(read_handover(handover, identity.cluster_id)),
        )

    try:
        asyncio.run(_retry_until_available(ask))
    except (Denied, Unauthenticated) as error:
        hint = f"create a new token with `cloudless token create --role {role.name.lower()} --name {settings.node_id}`"
        raise type(error)(
            f"the cluster rejected the token for this host: {error.message}", hint=error.hint or hint
        ) from error


def require_same_cluster(existing: Credentials, token: str, settings: CoordinatorSettings | AgentSettings) -> None:
    """Raise Conflict if the host has an identity from a different cluster than the one that issued the token."""
    parsed = parse_token(token)
    if parsed is None:
        raise BadCredentials(
            "the token is malformed: a token starts with cl1. and has four parts", hint="copy the whole line"
        )
    if parsed.pin not in {pin_of(root) for root in read_certificates(existing.roots_pem)}:
        raise Conflict(
            f"the data directory {settings.data_dir} contains an identity ({existing.identity.subject}) from a "
            f"different cluster ({existing.identity.cluster_id})",
            hint="uninstall the existing service and move its data elsewhere, or install with --set "
            "DATA_DIR=/another/directory",
        )


async def _retry_until_available(attempt: Callable[[], Awaitable[None]]) -> None:
    """Retry an enrollment request until a coordinator responds or the timeout expires. Print the error whenever it
    changes.
    """
    deadline_s, last_message = time.monotonic() + ENROLL_TIMEOUT_S, ""
    while True:
        try:
            return await attempt()
        except (Unavailable, CommitUncertain) as error:
            if time.monotonic() > deadline_s:
                raise _unreachable_error(error) from error
            if error.message != last_message:
                click.echo(f"waiting: {error.message}", err=True)
                last_message = error.message
        await asyncio.sleep(RETRY_DELAY_S)


def _unreachable_error(error: CloudlessError) -> Unavailable:
    return Unavailable(
        f"cannot reach a coordinator to enroll this host: {error.message}",
        hint=f"check that the coordinator is running and that its enrollment port ({ENROL_PORT}) is reachable. "
        "To use a different port, add `--set ENROL_AT=HOST:PORT`",
    )
