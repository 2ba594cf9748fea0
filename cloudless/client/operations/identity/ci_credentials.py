"""Create, list and revoke CI credentials."""

from __future__ import annotations

import ipaddress
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cloudless.client.operations.identity.identities import list_identities, revoke_identity
from cloudless.client.operations.identity.join_tokens import (
    list_advertised_addresses,
    list_public_api_addresses,
    to_role,
)
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import CREATE_CI_CREDENTIAL
from cloudless.core.cluster.seeds.seeds import parse_seed
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.errors import CloudlessError, NotFound
from cloudless.rpc.v1.identity_pb2 import CreateCiCredentialRequest

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.common_pb2 import ReadOptions
    from cloudless.rpc.v1.objects_pb2 import IdentityRecord


@dataclass(frozen=True, slots=True)
class CreatedCredential:
    """A new CI credential. `value` is the secret that runners need, and exists nowhere else."""

    value: str = field(repr=False)
    expires_at_ms: int


def create_credential(
    client: Client,
    name: str,
    namespaces: Sequence[str],
    coordinators: Sequence[str],
    *,
    role: str = "operator",
    ttl_s: int = 0,
    previews_max: int = 0,
    join_addresses: Sequence[str] = (),
) -> CreatedCredential:
    """Generate a key on this machine and register its public part as a CI credential.

    `coordinators` and `join_addresses` are the addresses at which runners reach the cluster.
    """
    from cloudless.adapters.pki.csr import build_csr, key_to_bytes, new_key
    from cloudless.core.identity.ci_credential_format import CiCredential, format_credential

    key = new_key()
    request = CreateCiCredentialRequest(
        name=name,
        role=to_role(role),
        namespaces=namespaces,
        ttl_s=ttl_s,
        previews_max=previews_max,
        csr_pem=build_csr(key),
    )
    response = client.call(CREATE_CI_CREDENTIAL, request)
    credential = CiCredential(
        name=name,
        key=key_to_bytes(key),
        pins=tuple(response.pins),
        coordinators=tuple(coordinators),
        join_addresses=tuple(join_addresses),
        namespace=namespaces[0] if len(set(namespaces)) == 1 and not previews_max else "",
    )
    return CreatedCredential(format_credential(credential), response.expires_at_ms)


def choose_runner_addresses(client: Client, own_addresses: Sequence[str]) -> tuple[str, ...]:
    """Return the default coordinator addresses of a new credential.

    The addresses that the admin uses come first, because they may be public while the advertised addresses are private.
    Loopback addresses are used only if there are no others.
    """
    addresses = tuple(
        dict.fromkeys((*own_addresses, *list_public_api_addresses(client), *list_advertised_addresses(client)))
    )
    if remote := tuple(address for address in addresses if not _is_loopback(address)):
        return remote
    warn("the cluster has only loopback addresses, so the credential works only on this machine")
    return addresses


def choose_login_addresses(client: Client, own_addresses: Sequence[str]) -> tuple[str, ...]:
    """Return the coordinator addresses for an invitation. Private addresses come last, for users in that network."""
    advertised = list_advertised_addresses(client)
    external = [address for address in own_addresses if address not in advertised and not _is_loopback(address)]
    addresses = (*external, *list_public_api_addresses(client), *advertised)
    return tuple(dict.fromkeys(addresses or own_addresses))


def list_credentials(client: Client, read: ReadOptions | None = None) -> list[IdentityRecord]:
    """Return all CI credentials, including revoked and expired credentials."""
    return [item.record for item in list_identities(client, IdentityKind.CI.value, read)]


def revoke_credential(client: Client, name: str, reason: str = "") -> None:
    """Revoke a CI credential immediately. Raises NotFound."""
    if all(record.name != name for record in list_credentials(client)):
        raise NotFound(
            f"CI credential {name} does not exist", hint="run `cloudless credential list` to list the credentials"
        )
    revoke_identity(client, IdentityKind.CI.value, name, reason)


def warn_about_credentials_of(client: Client, users: Sequence[str]) -> None:
    """Warn about the valid CI credentials that `users` created, because these users may have kept a copy."""
    creators = {f"{IdentityKind.PERSON.value}/{user}" for user in users}
    try:
        records = list_credentials(client)
    except CloudlessError:
        return  # for example, the caller has just revoked their own identity
    for record in records:
        if record.enrolled_by in creators and not record.revoked_at_ms and time.time() * 1000 < record.expires_at_ms:
            warn(
                f"{record.enrolled_by} created CI credential {record.name}, which is still valid; replace it, and then "
                f"run `cloudless credential revoke {record.name}`"
            )


def _is_loopback(address: str) -> bool:
    host = parse_seed(address).host
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
