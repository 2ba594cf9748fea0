"""Authenticate with a CI credential by exchanging its key for a certificate that exists only in memory.

All enrollment addresses are probed concurrently, so unreachable addresses cause no delay while one coordinator
responds. The request goes only to a coordinator whose CA the credential pins, or whose CA is endorsed by a pinned CA.
The key itself is never sent.
"""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from cryptography import x509

from cloudless.adapters.grpc.identity_client import call_identity_service
from cloudless.adapters.pki.ca_endorsements import follow_endorsements
from cloudless.adapters.pki.ca_pinning import TIMEOUT_S, fetch_chain
from cloudless.adapters.pki.certificate import find_issuer, pin_of, to_pem, validity_of
from cloudless.adapters.pki.credentials import Credentials, build_credentials
from cloudless.adapters.pki.csr import build_csr, key_from_bytes, key_to_pem
from cloudless.client.environment import CREDENTIAL_VARIABLE
from cloudless.client.progress import warn
from cloudless.client.transport import cancellation
from cloudless.client.transport.helper_thread import run_coroutine
from cloudless.client.transport.seed_resolution import find_addresses
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.cluster.seeds.common_ports import move_address
from cloudless.core.identity.certificate_renewal import Freshness
from cloudless.core.identity.ci_credential_format import CiCredential, InvalidCredential, parse_credential
from cloudless.core.model.identity import Endorsement
from cloudless.core.text.durations import format_duration
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import BadCredentials, CloudlessError, CommitUncertain, HostNotReady, Unavailable, WrongAuthority
from cloudless.rpc.v1 import identity_pb2 as pb

EXPIRY_WARNING_S = 14 * 86_400
RETRY_DELAY_S = 0.5
_ADDRESS_ERRORS = (Unavailable, CommitUncertain, WrongAuthority, HostNotReady)
"""The errors after which another address may still succeed."""


def read_credential(text: str, *, is_argument: bool = False) -> CiCredential:
    """Parse the value of a CI credential. Raises BadCredentials with a message that never quotes the value.

    `is_argument` is true if the value was passed to `connect` instead of being read from the environment variable.
    """
    try:
        return parse_credential(text)
    except InvalidCredential as error:
        if is_argument:
            hint = "pass the complete line that `cloudless credential create` printed"
            raise BadCredentials(f"the argument `credential` {error}", hint=hint) from None
        hint = (
            "set the variable to the complete line that `cloudless credential create` printed"
            if text.strip()
            else "check that the CI job has access to the secret, or unset the variable to use a context"
        )
        raise BadCredentials(f"{CREDENTIAL_VARIABLE} {error}", hint=hint) from None


@dataclass(frozen=True, slots=True)
class _Grant:
    """A certificate, and the API addresses to use it with in order of preference."""

    credentials: Credentials
    addresses: tuple[str, ...]


class CiSession:
    """The certificate of a CI credential, which is requested on first use and replaced after half of its lifetime.

    If `coordinators` is not empty, it replaces the API addresses in the credential. All methods are thread-safe.
    """

    def __init__(self, credential: CiCredential, coordinators: tuple[str, ...], timeout_s: float) -> None:
        self.credential = credential
        self._coordinators = coordinators
        self._timeout_s = timeout_s
        self._grant: _Grant | None = None
        self._lock = threading.Lock()

    def get_credentials(self) -> Credentials:
        """Return the TLS credentials. Raises Unauthenticated, Unavailable, WrongAuthority or HostNotReady."""
        return self._get_grant().credentials

    def get_addresses(self) -> tuple[str, ...]:
        """Return the API addresses of the coordinators. Raises the same errors as `get_credentials`."""
        return self._get_grant().addresses

    def _get_grant(self) -> _Grant:
        with self._lock:
            freshness = self._grant.credentials.freshness(_now_ms()) if self._grant else Freshness.EXPIRED
            if self._grant is None or freshness is not Freshness.FRESH:
                try:
                    self._grant = self._authenticate()
                except Unavailable:
                    if self._grant is None or freshness is Freshness.EXPIRED:
                        raise
            return self._grant

    def _authenticate(self) -> _Grant:
        addresses = find_addresses(self._coordinators or self.credential.coordinators, os.environ)
        known_addresses = (*addresses, *(self._grant.addresses if self._grant else ()))
        key = key_from_bytes(self.credential.key)
        request = pb.IssueCiCertificateRequest(name=self.credential.name, csr_pem=build_csr(key))
        responder, response = self._request_with_retries(self._list_enrollment_addresses(known_addresses), request)
        if response.expires_in_s < EXPIRY_WARNING_S:
            warn(
                f"CI credential {self.credential.name} expires in {format_duration(response.expires_in_s)}; ask an "
                "admin to create a new credential with `cloudless credential create`"
            )
        advertised = () if self._coordinators else sorted(filter(None, response.coordinators.values()))
        current = set(response.coordinators.values())  # the coordinators may have freed the common ports
        addresses = tuple(
            move_address(address) if move_address(address) in current else address for address in addresses
        )
        host = split_address(responder)[0]
        ordered = sorted(dict.fromkeys((*addresses, *advertised)), key=lambda item: split_address(item)[0] != host)
        return _Grant(
            build_credentials(response.issued.chain_pem, key_to_pem(key), response.issued.roots_pem), tuple(ordered)
        )

    def _list_enrollment_addresses(self, api_addresses: Sequence[str]) -> tuple[str, ...]:
        """Return the credential's own enrollment addresses, and the enrollment port on each coordinator host."""
        explicit = find_addresses(self.credential.join_addresses, os.environ)
        if explicit and not self._coordinators:
            return explicit
        ports = [split_address(address)[1] for address in explicit] or [ENROL_PORT]
        derived = (join_address(split_address(address)[0], port) for address in api_addresses for port in ports)
        return tuple(dict.fromkeys((*derived, *explicit)))

    def _request_with_retries(
        self, addresses: Sequence[str], request: pb.IssueCiCertificateRequest
    ) -> tuple[str, pb.IssueCiCertificateResponse]:
        deadline_s = time.monotonic() + self._timeout_s
        while True:
            try:
                return run_coroutine(self._request_from_any(addresses, request))
            except Unavailable:
                if time.monotonic() + RETRY_DELAY_S >= deadline_s:
                    raise
            cancellation.sleep(RETRY_DELAY_S)

    async def _request_from_any(
        self, addresses: Sequence[str], request: pb.IssueCiCertificateRequest
    ) -> tuple[str, pb.IssueCiCertificateResponse]:
        probes = [asyncio.create_task(self._verify_coordinator(address)) for address in addresses]
        try:
            return await self._request_from_first(probes, request)
        finally:
            for probe in probes:
                probe.cancel()
            await asyncio.gather(*probes, return_exceptions=True)  # otherwise asyncio logs the unused errors

    async def _request_from_first(
        self, probes: Sequence[asyncio.Task[tuple[str, bytes]]], request: pb.IssueCiCertificateRequest
    ) -> tuple[str, pb.IssueCiCertificateResponse]:
        """Send the request to the coordinators in the order in which their probes succeed."""
        errors: list[CloudlessError] = []
        for probe in asyncio.as_completed(probes):
            try:
                address, root_pem = await probe
                return address, await call_identity_service(
                    address, "IssueCiCertificate", request, pb.IssueCiCertificateResponse, root_pem, None
                )
            except _ADDRESS_ERRORS as error:
                errors.append(error)
        if not any(isinstance(error, Unavailable | CommitUncertain) for error in errors):
            raise errors[0]
        raise Unavailable(
            f"cannot authenticate with CI credential {self.credential.name}: "
            + "; ".join(sorted({error.message for error in errors})),
            hint=f"check that this machine can reach a coordinator's enrollment port ({ENROL_PORT} by default). If the "
            "coordinators have other addresses, set CLOUDLESS_COORDINATORS",
        )

    async def _verify_coordinator(self, address: str) -> tuple[str, bytes]:
        """Return `address` and the certificate of its CA, if the credential trusts that CA."""
        chain = await fetch_chain(address, timeout_s=min(TIMEOUT_S, self._timeout_s))
        root = find_issuer(chain[0], chain[1:]) if chain else None
        if root is not None:
            _check_clock(address, chain[0])
            root_pem = to_pem([root]).encode()
            if pin_of(root) in self.credential.pins or pin_of(root) in await self._fetch_endorsed(address, root_pem):
                return address, root_pem
        raise WrongAuthority(
            f"the server at {address} does not belong to the cluster that created CI credential {self.credential.name}",
            hint="check the address; if the cluster was rebuilt, create a new credential",
        )

    async def _fetch_endorsed(self, address: str, root_pem: bytes) -> set[str]:
        """Return the pins of the CAs that replaced the pinned CAs. The server is not trusted yet."""
        try:
            response = await call_identity_service(
                address, "GetCa", pb.GetCaRequest(), pb.GetCaResponse, root_pem, None
            )
        except CloudlessError as error:
            raise Unavailable(f"cannot fetch the CA certificates from {address}: {error.message}") from error
        endorsements = (
            Endorsement(signer_key=message.signer_key, pin=message.pin, signature=message.signature)
            for authority in response.authorities
            for message in authority.endorsements
        )
        return follow_endorsements(self.credential.pins, endorsements)


def _check_clock(address: str, certificate: x509.Certificate) -> None:
    """Raise HostNotReady if TLS would reject the certificate because of the time. gRPC does not report that cause."""
    validity, now_ms = validity_of(certificate), _now_ms()
    if not validity.not_before_ms <= now_ms <= validity.not_after_ms:
        raise HostNotReady(
            f"the certificate of {address} is valid from {_format_time(validity.not_before_ms)} to "
            f"{_format_time(validity.not_after_ms)}, but this machine's clock shows {_format_time(now_ms)}",
            hint="synchronize the clocks of this machine and of the coordinators",
        )


def _format_time(at_ms: int) -> str:
    return f"{datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%d %H:%M} UTC"


def _now_ms() -> int:
    return int(time.time() * 1000)
