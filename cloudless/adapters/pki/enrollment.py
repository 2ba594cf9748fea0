"""Enroll with a coordinator and renew the issued certificate. This is for processes that have no CA keys: an agent, the
CLI or a joining coordinator.

    no identity, but a token    verify the CA pin, then enroll; this is the only time that a secret is sent
    fresh identity              do nothing
    identity due for renewal    renew with the current certificate, and retry until it succeeds
    the CAs have changed        renew now, or re-enroll if the certificate's CA has been removed
    expired identity            re-enroll with the old certificate and its key

The caller provides an `IdentityServiceCall` that makes the RPCs, so this module opens no gRPC channels. If a
coordinator is unreachable or cannot sign, the next coordinator is tried.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Protocol

from google.protobuf.message import Message
from loguru import logger

from cloudless.adapters.pki.ca_pinning import fetch_pinned_root
from cloudless.adapters.pki.certificate import pin_of, read_certificates
from cloudless.adapters.pki.credentials import Credentials, build_credentials
from cloudless.adapters.pki.csr import build_csr, key_to_pem, read_key
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.core.identity.certificate_renewal import Freshness, retry_after_ms
from cloudless.core.identity.identity_uri import Identity, kind_of
from cloudless.core.identity.join_tokens import parse_token
from cloudless.core.model import Role
from cloudless.errors import (
    BadCredentials,
    CloudlessError,
    CommitUncertain,
    Denied,
    Unauthenticated,
    Unavailable,
    WrongAuthority,
)
from cloudless.observability.secret_filter import register_secret
from cloudless.ports import Clock
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

ENROLL_RETRY_DELAY_S = 1.0
WAITING_LOG_INTERVAL_S = 10.0
RENEWAL_CHECK_INTERVAL_S = 30.0
"""The maximum interval between renewal checks. It is limited because the wall clock can change during a long wait."""
CA_CHANGE_RETRY_S = 3.0
CA_CHANGE_ATTEMPTS_MAX = 20
"""Limits the successful renewals for one change of the CAs. The signer's state may lag, or be newer than the pins."""


class IdentityServiceCall(Protocol):
    """A function that calls `IdentityService/<method>` on the coordinator at `address`, trusting only `roots_pem`.

    If the client credentials are None, the call goes to the endpoint that requires no certificate. Raises
    CloudlessError.
    """

    async def __call__(
        self,
        address: str,
        method: str,
        request: Message,
        response_type: type[Any],
        roots_pem: bytes,
        client_identity: Credentials | None,
    ) -> Any: ...


HandoverCallback = Callable[[pb.Handover, Identity], None]
FindAddresses = Callable[[], Awaitable[Sequence[str]]]
FetchRoot = Callable[[str, str], Awaitable[str]]
"""A function that takes a coordinator address and a pin, and returns the pinned CA as PEM. See `ca_pinning`."""


async def enroll(
    directory: IdentityDir,
    token_text: str,
    name: str,
    role: Role | None,
    addresses: Sequence[str],
    call_service: IdentityServiceCall,
    on_handover: HandoverCallback = lambda handover, identity: None,
    fetch_root: FetchRoot | None = None,
    *,
    prefer_name_of_token: bool = False,
    on_coordinators: Callable[[Mapping[str, str]], None] = lambda coordinators: None,
) -> Credentials:
    """Exchange a join token for a certificate for the identity `name`, and store the certificate.

    `on_handover` stores the keys that a joining coordinator receives, and runs before the identity is stored. If
    `prefer_name_of_token` is true and the token is bound to a name, that name is used instead of `name`.
    `on_coordinators` receives the API addresses of the coordinators by ID.

    Raises BadCredentials, WrongAuthority (before any secret is sent), Unavailable, or the error that the coordinator
    returns.
    """
    token = parse_token(token_text)
    if token is None:
        raise BadCredentials(
            "the join token is invalid: a token starts with `cl1.` and has four parts", hint="copy the whole line"
        )
    register_secret(token.text)
    key = directory.prepare_key()
    request = pb.EnrolRequest(
        token=token.text,
        name=name,
        csr_pem=build_csr(key),
        role=getattr(objects_pb2, f"ROLE_{role.name}") if role is not None else objects_pb2.ROLE_UNSPECIFIED,
        prefer_name_of_token=prefer_name_of_token,
    )

    async def try_one(address: str) -> Credentials:
        root = await (fetch_root or fetch_pinned_root)(address, token.pin)
        response = await call_service(address, "Enrol", request, pb.EnrolResponse, root.encode(), None)
        credentials = build_credentials(response.issued.chain_pem, key_to_pem(key), response.issued.roots_pem)
        if (credentials.identity.name != name and not prefer_name_of_token) or (
            role is not None and credentials.identity.kind is not kind_of(role)
        ):
            raise BadCredentials(
                f"the coordinator at {address} issued a certificate for the wrong identity: expected {name}, got "
                f"{credentials.identity}"
            )
        if token.pin not in {pin_of(root) for root in read_certificates(credentials.roots_pem)}:
            raise WrongAuthority(
                f"the CA bundle from the coordinator at {address} does not include the join token's CA"
            )
        if response.HasField("handover"):
            on_handover(response.handover, credentials.identity)
        directory.store(credentials)
        on_coordinators(dict(response.coordinators))
        return credentials

    return await _try_addresses(addresses, try_one)


async def enroll_with_retries(
    directory: IdentityDir,
    token_text: str,
    name: str,
    role: Role,
    find_addresses: FindAddresses,
    call_service: IdentityServiceCall,
    clock: Clock,
    on_handover: HandoverCallback = lambda handover, identity: None,
    fetch_root: FetchRoot | None = None,
) -> Credentials:
    """Enroll with a join token, retrying until a coordinator is reachable. The latest error is logged periodically.

    `find_addresses` is called before each attempt, because DNS names may resolve differently by then. Raises the same
    errors as `enroll`, except for Unavailable.
    """
    last_logged_s = float("-inf")
    while True:
        addresses = await find_addresses()
        try:
            credentials = await enroll(
                directory, token_text, name, role, addresses, call_service, on_handover, fetch_root
            )
            logger.info("enrolled as {}", credentials.identity)
            return credentials
        except (Unavailable, CommitUncertain) as error:
            if clock.monotonic_s() - last_logged_s > WAITING_LOG_INTERVAL_S:
                last_logged_s = clock.monotonic_s()
                logger.info(
                    "cannot enroll with any coordinator (tried {}): {}; retrying",
                    ", ".join(addresses) or "no addresses",
                    error,
                )
            await clock.sleep(ENROLL_RETRY_DELAY_S)


async def refresh(
    directory: IdentityDir,
    current: Credentials,
    addresses: Sequence[str],
    call_service: IdentityServiceCall,
    now_ms: int,
) -> Credentials:
    """Renew the identity's certificate, keeping the existing private key. A valid certificate is renewed, and an
    expired certificate is replaced by re-enrolling.
    """
    if current.freshness(now_ms) is Freshness.EXPIRED:
        return await reenroll(directory, current, addresses, call_service)
    request = pb.RenewRequest(csr_pem=build_csr(read_key(current.key_pem)))

    async def try_one(address: str) -> Credentials:
        response = await call_service(address, "Renew", request, pb.RenewResponse, current.roots_pem, current)
        return _store_renewed(directory, current, response.issued, address)

    return await _try_addresses(addresses, try_one)


async def reenroll(
    directory: IdentityDir, current: Credentials, addresses: Sequence[str], call_service: IdentityServiceCall
) -> Credentials:
    """Request a new certificate from the coordinator's enrollment endpoint, keeping the existing private key. That
    endpoint requires no client certificate.

    Raises Unavailable, or the error with which the cluster rejects the identity.
    """
    request = pb.ReenrolRequest(
        certificate_pem=current.chain_pem.decode(), csr_pem=build_csr(read_key(current.key_pem))
    )

    async def try_one(address: str) -> Credentials:
        response = await call_service(address, "Reenrol", request, pb.ReenrolResponse, current.roots_pem, None)
        return _store_renewed(directory, current, response.issued, address)

    return await _try_addresses(addresses, try_one)


def _store_renewed(directory: IdentityDir, current: Credentials, issued: pb.Issued, address: str) -> Credentials:
    credentials = build_credentials(issued.chain_pem, current.key_pem, issued.roots_pem)
    if credentials.identity != current.identity:
        raise BadCredentials(
            f"the coordinator at {address} issued a certificate for the wrong identity: expected {current.identity}, "
            f"got {credentials.identity}"
        )
    directory.store(credentials)
    return credentials


async def _try_addresses(addresses: Sequence[str], try_one: Callable[[str], Any]) -> Credentials:
    last_error: CloudlessError = Unavailable("no coordinator address is known")
    for address in addresses:
        try:
            credentials: Credentials = await try_one(address)
            return credentials
        except (Unavailable, CommitUncertain) as error:
            last_error = error  # This must not be logged, because the client library also calls this function.
    raise last_error


class CertificateRenewer:
    """Renew an identity's certificate before it expires. `on_change` receives the new credentials after they are
    stored. `on_rejected` is called if the cluster no longer accepts the identity.
    """

    def __init__(
        self,
        directory: IdentityDir,
        current: Credentials,
        find_addresses: Callable[[], Sequence[str]],
        call_service: IdentityServiceCall,
        clock: Clock,
        on_change: Callable[[Credentials], None],
        on_rejected: Callable[[], None] = lambda: None,
    ) -> None:
        self._directory = directory
        self.credentials = current
        self._find_addresses = find_addresses
        self._call_service = call_service
        self._clock = clock
        self._on_change = on_change
        self._on_rejected = on_rejected
        self._ca_pins: tuple[str, ...] = ()
        self._ca_attempts_left = 0
        self._ca_changed = asyncio.Event()
        self.consecutive_failures = 0
        self.last_error = ""

    async def run(self) -> None:
        """Renew the certificate whenever it is due, until the task is canceled."""
        while True:
            self._ca_changed.clear()
            delay_s = await self.step()
            with suppress(TimeoutError):
                async with asyncio.timeout(delay_s):
                    await self._ca_changed.wait()

    def follow_authorities(self, pins: Sequence[str]) -> None:
        """Renew now unless the credentials trust exactly these CAs and were issued by the first of them."""
        if tuple(pins) != self._ca_pins:
            self._ca_pins = tuple(pins)
            self._ca_attempts_left = CA_CHANGE_ATTEMPTS_MAX
            self._ca_changed.set()

    def needs_reenrollment(self) -> bool:
        """Return whether the coordinators accept the certificate only at their enrollment endpoints."""
        if self._has_outdated_authorities() and self.credentials.read_issuer_pin() not in self._ca_pins:
            return True
        return self.credentials.freshness(self._clock.wall_ms()) is Freshness.EXPIRED

    def _has_outdated_authorities(self) -> bool:
        if self._ca_attempts_left <= 0:
            return False
        credentials = self.credentials
        return credentials.read_root_pins() != set(self._ca_pins) or credentials.read_issuer_pin() != self._ca_pins[0]

    async def _renew(self, now_ms: int) -> Credentials:
        # If a disk was full during a CA rotation, only the unstored credentials trust the new CA.
        newest = self._directory.unstored or self.credentials
        if self.needs_reenrollment():
            return await reenroll(self._directory, newest, self._find_addresses(), self._call_service)
        return await refresh(self._directory, newest, self._find_addresses(), self._call_service, now_ms)

    async def step(self) -> float:
        """Renew the certificate if it is due, and return the seconds until the next check."""
        now_ms, current = self._clock.wall_ms(), self.credentials
        is_outdated = self._has_outdated_authorities()
        is_due = current.freshness(now_ms) is not Freshness.FRESH
        if not is_due and not is_outdated:
            return min(RENEWAL_CHECK_INTERVAL_S, max(0.1, (current.renew_at_ms - now_ms) / 1000))
        try:
            credentials = await self._renew(now_ms)
        except (CloudlessError, OSError) as error:
            self.consecutive_failures = self.consecutive_failures + 1
            self.last_error = str(error)
            if is_due and isinstance(error, Denied | Unauthenticated):
                self._on_rejected()
            days_left = current.days_left(now_ms)
            logger.warning(
                "cannot renew the certificate of identity {}, which expires in {:.2f} days: {}",
                current.identity,
                days_left,
                error,
            )
            delay_s = retry_after_ms(current.validity, now_ms) / 1000
            return min(delay_s, CA_CHANGE_RETRY_S * self.consecutive_failures) if is_outdated else delay_s
        self.consecutive_failures = 0
        self.last_error = ""
        self.credentials = credentials
        logger.info(
            "renewed the certificate; it is valid for {:.2f} days", credentials.days_left(self._clock.wall_ms())
        )
        self._on_change(credentials)
        self._ca_attempts_left -= 1
        return CA_CHANGE_RETRY_S if is_outdated else 0.1
