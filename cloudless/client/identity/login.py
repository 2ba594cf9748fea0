"""Sign in a user with a join token, and renew the user's client certificate.

The CLI has no background process, so a command renews the certificate once half of its lifetime has passed. If the
certificate has already expired, the old certificate and key are used to re-enroll.
"""

from __future__ import annotations

import getpass
import os
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.grpc.error_status import is_transport_error
from cloudless.adapters.grpc.identity_client import call_identity_service
from cloudless.adapters.pki.credentials import Credentials
from cloudless.adapters.pki.enrollment import IdentityServiceCall, enroll, refresh
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.client.identity.coordinator_cache import KnownCoordinators
from cloudless.client.transport.helper_thread import run_coroutine
from cloudless.client.transport.rpc_catalog import CREATE_TOKEN
from cloudless.client.transport.seed_resolution import find_addresses
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.cluster.seeds.grpc_address_metadata import encode_addresses
from cloudless.core.cluster.seeds.seeds import SeedKind, parse_seed
from cloudless.core.identity.certificate_renewal import Freshness
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import BadCredentials, CloudlessError, CommitUncertain, Denied, Unavailable, UserError
from cloudless.ports import Credentials as ShownCredentials
from cloudless.rpc.v1 import identity_pb2, objects_pb2

FIRST_TOKEN_TTL_S = 300


def sign_in(
    file: ContextFile,
    context: Context,
    token: str,
    person: str,
    ask: IdentityServiceCall = call_identity_service,
    *,
    named: bool = True,
    select: bool = True,
) -> Context:
    """Enroll a user with a join token, and save the connection as a context. `select` makes it the current context.

    Enrollment errors are propagated.

    If `named` is false, the name is only a guess and the name in the token takes precedence. The context's coordinator
    addresses may use any port; the saved context uses their API ports.
    """
    directory = IdentityDir(file.identity_path(context.name))
    advertised: dict[str, str] = {}
    cached = KnownCoordinators(file, context).directory.addresses(())
    known = find_addresses((*cached, *context.coordinators), os.environ) if cached else ()
    credentials = _enroll_at_any(
        directory, token, person, _list_enrollment_addresses(context, known), ask, named=named, learn=advertised.update
    )
    if credentials.identity.kind is not IdentityKind.PERSON:
        directory.clear()
        raise BadCredentials(
            f"cannot sign in with this token: its role is `{credentials.identity.kind.value}`, but a user token is "
            "required",
            hint="create a user token with `cloudless token create --role viewer|operator|admin`",
        )
    signed_in = Context(
        name=context.name,
        coordinators=find_api_addresses(context, advertised),
        join_addresses=context.join_addresses,
        namespace=context.namespace,
        cluster_id=credentials.identity.cluster_id,
        person=credentials.identity.name,
    )
    file.save(file.load().with_context(signed_in, current=select))
    KnownCoordinators(file, signed_in).record_response("", "", encode_addresses(advertised))
    return signed_in


def get_local_user_name() -> str:
    """Return the local user name, converted to a valid identity name."""
    try:
        # USER is not set in systemd units or containers.
        raw = os.environ.get("USER") or getpass.getuser()
    except (KeyError, OSError):
        raw = ""
    name = re.sub(r"[^a-z0-9.-]+", "-", raw.lower()).strip("-.")[:63].rstrip("-.")
    if not name:
        raise UserError("cannot determine your user name", hint="specify it with --name")
    return name


def _enroll_at_any(
    directory: IdentityDir,
    token: str,
    person: str,
    addresses: Sequence[str],
    ask: IdentityServiceCall,
    *,
    named: bool,
    learn: Callable[[Mapping[str, str]], None],
) -> Credentials:
    """Request a user certificate, trying each coordinator address until the request succeeds.

    Raises Unavailable with the error for each address.
    """
    reasons = []
    for address in addresses:
        try:
            return run_coroutine(
                enroll(
                    directory,
                    token,
                    person,
                    None,
                    (address,),
                    ask,
                    prefer_name_of_token=not named,
                    on_coordinators=learn,
                )
            )
        except (Unavailable, CommitUncertain) as error:
            # The server has already presented the cluster's CA, so it is running but requires a client certificate.
            closed = isinstance(error, Unavailable) and is_transport_error(error)
            reason = (
                "a coordinator is running at this address, but it accepts sign-ins on a different port"
                if closed
                else error.message
            )
            reasons.append(reason if address in reason else f"{address}: {reason}")
    raise Unavailable(
        f"sign-in failed on all coordinator addresses: {'; '.join(reasons)}",
        hint="check that the coordinator is running. If CLOUDLESS_ENROL_ADDR changes its sign-in port from "
        f"{ENROL_PORT}, pass `--join-address HOST:PORT`",
    )


def _list_enrollment_addresses(context: Context, known: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the coordinator addresses from which a user certificate can be requested.

    Enrollment does not require an existing identity.

    These are the context's join addresses if it has any. Otherwise they are the default enrollment port on each
    coordinator host, followed by the coordinator addresses themselves.
    """
    if context.join_addresses:
        return context.join_addresses
    addresses = tuple(known) or find_addresses(context.coordinators, os.environ)
    default_addresses = (join_address(split_address(address)[0], ENROL_PORT) for address in addresses)
    return tuple(dict.fromkeys((*default_addresses, *addresses)))


def find_api_addresses(context: Context, advertised: Mapping[str, str]) -> tuple[str, ...]:
    """Return the API addresses to save in a context after sign-in.

    Users may specify a coordinator with any of its ports. `advertised` holds the API addresses that the cluster
    reported, which may be unreachable from this machine. Each host is therefore kept as entered, and only its port is
    corrected.
    """
    api_addresses = tuple(address for _, address in sorted(advertised.items()) if address)
    ports = tuple(split_address(address)[1] for address in api_addresses)

    def correct_port(text: str) -> str:
        seed = parse_seed(text)
        if seed.port in ports or seed.kind is SeedKind.SRV:
            return text
        if same_host := [address for address in api_addresses if split_address(address)[0] == seed.host]:
            return same_host[0]
        if context.join_addresses or not ports:
            return text  # the user specified both ports, which may belong to a tunnel
        return str(replace(seed, port=ports[0]))

    return tuple(dict.fromkeys(correct_port(text) for text in context.coordinators))


def create_admin_token(context: Context, identity_directory: Path, name: str) -> str:
    """Call `create_first_token` with the credentials in a coordinator's identity directory. Raises BadCredentials."""
    coordinator = IdentityDir(identity_directory).load()
    if coordinator is None:
        raise BadCredentials(
            f"no identity found in {identity_directory}",
            hint="specify the `identity` subdirectory of the coordinator's data directory",
        )
    return create_first_token(context, coordinator, name)


def create_first_token(context: Context, coordinator: ShownCredentials, name: str) -> str:
    """Create a join token that lets user `name` sign in as an administrator. The request is authenticated with a
    coordinator's credentials.

    Anyone who can read a coordinator's key already has full access. This is how the first admin is created, and how a
    cluster recovers after losing its last admin.
    """
    request = identity_pb2.CreateTokenRequest(
        role=objects_pb2.Role.ROLE_ADMIN, ttl_s=FIRST_TOKEN_TTL_S, names=[name], description="login on a coordinator"
    )
    with Client(context.coordinators, credentials=coordinator) as client:
        return client.call(CREATE_TOKEN, request).token


def find_credentials(
    file: ContextFile,
    context: Context,
    ask: IdentityServiceCall = call_identity_service,
    now_ms: int = 0,
    *,
    find_known: Callable[[], Sequence[str]] = tuple,
) -> Credentials | None:
    """Return the user's credentials for a context, or None if the context has none. The certificate is renewed if
    necessary.

    `find_known` returns the current coordinator addresses; if it returns none, the context's addresses are used. A
    failed renewal is ignored while the certificate is still valid. Raises BadCredentials, or the renewal error if the
    certificate has expired.
    """
    directory = IdentityDir(file.identity_path(context.name))
    credentials = directory.load()
    if credentials is None:
        return None
    now_ms = now_ms or int(time.time() * 1000)
    freshness = credentials.freshness(now_ms)
    if freshness is Freshness.FRESH:
        return credentials
    coordinators = tuple(find_known()) or context.coordinators
    addresses = coordinators if freshness is Freshness.DUE else _list_enrollment_addresses(context, coordinators)
    try:
        return run_coroutine(refresh(directory, credentials, addresses, ask, now_ms))
    except CloudlessError as error:
        if freshness is Freshness.DUE:
            return credentials
        if isinstance(error, Denied):
            error.hint = (
                f"if you have SSH access to a coordinator, run `cloudless login --ssh --as {context.name}`. Otherwise, "
                f"ask an admin for a new token from `cloudless user invite {credentials.identity.name} --replace`"
            )
        raise


def renew_credentials(file: ContextFile, context: Context, coordinators: Sequence[str]) -> None:
    """Fetch the cluster's current CAs and a certificate from the issuing CA, even if the certificate is fresh."""
    if credentials := find_credentials(file, context, find_known=lambda: coordinators):
        directory = IdentityDir(file.identity_path(context.name))
        run_coroutine(refresh(directory, credentials, coordinators, call_identity_service, int(time.time() * 1000)))
