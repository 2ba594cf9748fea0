"""IdentityService handlers that issue certificates when a client enrolls or renews its certificate.

A client proves its identity with a join token, the key of a CI credential, an old certificate or its current
certificate. Attempts by unauthenticated clients are rate-limited. The signing CA is loaded before a token use is
consumed, so a coordinator that cannot sign does not consume any uses.

Stored responses never contain a secret or a certificate. A retried request receives a newly signed certificate for the
same key.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePublicKey

from cloudless.adapters.pki.certificate import find_issuer, hash_key, read_certificates, read_identity, read_peer
from cloudless.adapters.pki.csr import read_csr
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, deadline_s, with_puts
from cloudless.coordinator.identity.audit import Auditor
from cloudless.coordinator.identity.authorizer import peer_address
from cloudless.coordinator.identity.caller import find_current_caller
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.core.identity.authorization import Forbidden, authenticate_ci
from cloudless.core.identity.ca_rotation import find_rotations
from cloudless.core.identity.enrollment import EnrollmentRequest, check_renewal_grace, plan_enrollment, plan_renewal
from cloudless.core.identity.identity_uri import Identity, IdentityKind, kind_of
from cloudless.core.identity.join_tokens import Token, choose_name, parse_token
from cloudless.core.identity.rate_limit import AttemptLimiter
from cloudless.core.model import AuthorityPurpose, IdentityRecord, Role
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.state import View
from cloudless.errors import (
    BadCredentials,
    Denied,
    FieldViolation,
    InvalidSpec,
    RateLimited,
    Unauthenticated,
    Unavailable,
    UserError,
)
from cloudless.rpc import codec
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

FRESH_TIMEOUT_S = 1.0
"""How long a renewal waits for the latest state before it falls back to the local state.

Renewals must work without a quorum.
"""
CI_FRESH_TIMEOUT_S = 3.0
"""How long a request for a CI certificate waits for the latest state before the client tries another coordinator."""
_INVALID_NAME = FieldViolation("name", "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'")
_WIRE_ROLES = {getattr(objects_pb2, f"ROLE_{role.name}"): role for role in Role}


class EnrollmentHandlers:
    """Handle the GetCa, Enrol, Reenrol, Renew, IssueCiCertificate and WhoAmI RPCs of IdentityService."""

    def __init__(
        self,
        access: StateAccess,
        issuer: Issuer,
        auditor: Auditor,
        find_coordinators: Callable[[], Mapping[str, str]] = dict,
    ) -> None:
        """The `find_coordinators` callback returns the API address of each coordinator, keyed by coordinator ID."""
        self._find_coordinators = find_coordinators
        self._access = access
        self._issuer = issuer
        self._auditor = auditor
        self._rate_limiter = AttemptLimiter()

    async def GetCa(self, request: pb.GetCaRequest, context: Any) -> pb.GetCaResponse:
        return pb.GetCaResponse(
            header=self._access.header(),
            roots_pem=self._issuer.roots_pem(AuthorityPurpose.CLUSTER),
            authorities=build_authorities(self._access.view),
        )

    async def Enrol(self, request: pb.EnrolRequest, context: Any) -> pb.EnrolResponse:
        self._check_rate_limit(context)
        token, role = _validate_enrollment(request)
        key = read_csr(request.csr_pem)
        self._issuer.get_authority()
        enrollment = EnrollmentRequest(token.id, token.secret_hash, request.name, hash_key(key), role)

        def decide(view: View) -> WriteDecision:
            effective = enrollment
            stored_token = view.tokens.get(token.id)
            if request.prefer_name_of_token and stored_token is not None:
                effective = replace(enrollment, name=choose_name(stored_token.record, enrollment.name))
            admission = plan_enrollment(view, effective, self._access.clock.wall_ms())
            answer = {"role": admission.record.role.name, "name": effective.name}
            if admission.change is None:
                return WriteDecision(None, answer)
            subject = f"{kind_of(admission.record.role).value}/{effective.name}"
            event = self._access.event("Enrolled", subject, f"with token {token.id}")
            return WriteDecision(with_puts(admission.change, event), answer)

        try:
            written = await self._access.write(request.options, hash_enrollment(enrollment), decide, context)
        except UserError as error:
            reason = f"{enrollment.name} with token {token.id}: {error.message}"
            self._auditor.record_denial(f"address/{peer_address(context)}", "", "IdentityService/Enrol", reason)
            raise
        self._rate_limiter.refund(peer_address(context))
        granted = Role[written.answer["role"]]
        identity = Identity(self._issuer.cluster_id, kind_of(granted), written.answer.get("name", enrollment.name))
        return pb.EnrolResponse(
            header=self._access.header(written.revision),
            issued=self._issue(identity, key),
            role=to_wire_role(granted),
            handover=self._issuer.build_handover() if granted is Role.COORDINATOR else None,
            coordinators=self._find_coordinators(),
        )

    async def Reenrol(self, request: pb.ReenrolRequest, context: Any) -> pb.ReenrolResponse:
        """Issue a new certificate to a previously enrolled client. The client must prove that it has the registered
        private key.

        The old certificate only identifies the owner of the key, so a machine can re-enroll even after its CA has been
        replaced. A user's certificate must also be signed by a CA that the cluster still has, which proves that the
        certificate did not expire too long ago.
        """
        self._check_rate_limit(context)
        key = read_csr(request.csr_pem)
        try:
            certificate = read_certificates(request.certificate_pem)[0]
            identity, peer = read_identity(certificate), read_peer(request.certificate_pem.encode())
        except (BadCredentials, UnicodeEncodeError) as error:
            raise InvalidSpec([FieldViolation("certificate_pem", "is not a valid identity certificate")]) from error
        try:
            if identity.cluster_id != self._issuer.cluster_id:
                raise Unauthenticated(f"identity {identity} does not belong to cluster {self._issuer.cluster_id}")
            roots = read_certificates(self._issuer.roots_pem(AuthorityPurpose.CLUSTER))
            if not identity.serves and find_issuer(certificate, roots) is None:
                raise Unauthenticated(
                    "cannot renew the certificate: its issuing CA no longer exists",
                    hint="run `cloudless login` with a new token",
                )
            check_renewal_grace(identity, peer.validity.not_after_ms, self._access.clock.wall_ms())
            await self._try_refresh_state(context)
            plan_renewal(self._access.view, identity, hash_key(key), hash_key(key))
        except (Denied, Unauthenticated) as error:
            self._auditor.record_denial(
                f"address/{peer_address(context)}", identity.subject, "IdentityService/Reenrol", error.message
            )
            raise
        self._rate_limiter.refund(peer_address(context))
        return pb.ReenrolResponse(header=self._access.header(), issued=self._issue(identity, key))

    async def Renew(self, request: pb.RenewRequest, context: Any) -> pb.RenewResponse:
        presence = find_current_caller()
        if presence is None:
            raise Unauthenticated(
                "cannot renew the certificate: the request has no client certificate",
                hint="this coordinator runs without TLS",
            )
        if presence.peer is None:
            raise Denied(
                "a console session cannot be exchanged for a certificate",
                hint="ask an admin for a token to use the CLI",
            )
        key, peer = read_csr(request.csr_pem), presence.peer
        key_hash = hash_key(key)
        await self._try_refresh_state(context)
        revision = 0
        if plan_renewal(self._access.view, peer.identity, peer.key_hash, key_hash).change is not None:

            def decide(view: View) -> WriteDecision:
                change = plan_renewal(view, peer.identity, peer.key_hash, key_hash).change
                if change is None:
                    return WriteDecision(None, {})
                event = self._access.event("KeyChanged", peer.identity.subject, f"key {key_hash[:16]}")
                return WriteDecision(with_puts(change, event), {})

            content = repr(("renew", peer.identity.uri, peer.key_hash, key_hash)).encode()
            revision = (await self._access.write(request.options, content, decide, context)).revision
        return pb.RenewResponse(header=self._access.header(revision), issued=self._issue(peer.identity, key))

    async def IssueCiCertificate(
        self, request: pb.IssueCiCertificateRequest, context: Any
    ) -> pb.IssueCiCertificateResponse:
        """Issue a certificate to a client that holds the key of a CI credential. Nothing is written to the store."""
        self._check_rate_limit(context)
        if not NAME_PATTERN.fullmatch(request.name):
            raise InvalidSpec([_INVALID_NAME])
        key, address = read_csr(request.csr_pem), peer_address(context)
        identity = Identity(self._issuer.cluster_id, IdentityKind.CI, request.name)
        await self._access.replica.linearize(timeout_s=min(CI_FRESH_TIMEOUT_S, deadline_s(context)))
        record, now_ms = self._find_record(identity), self._access.clock.wall_ms()
        result = authenticate_ci(identity.name, record, hash_key(key), now_ms)
        if isinstance(result, Forbidden):
            actor = identity.subject if record and hash_key(key) in record.key_hashes else ""
            self._auditor.record_denial(
                f"address/{address}", actor, "IdentityService/IssueCiCertificate", result.reason
            )
            raise Unauthenticated(result.reason, hint=result.hint)
        assert record is not None
        self._rate_limiter.refund(address)
        return pb.IssueCiCertificateResponse(
            header=self._access.header(),
            issued=self._issue(identity, key),
            coordinators=self._find_coordinators(),
            expires_in_s=(record.expires_at_ms - now_ms) // 1000,
        )

    async def WhoAmI(self, request: pb.WhoAmIRequest, context: Any) -> pb.WhoAmIResponse:
        presence = find_current_caller()
        if presence is None:
            return pb.WhoAmIResponse(header=self._access.header())
        caller, record = presence.caller, self._find_record(presence.peer.identity) if presence.peer else None
        return pb.WhoAmIResponse(
            header=self._access.header(),
            name=caller.name,
            role=to_wire_role(caller.role),
            namespaces=caller.namespaces,
            credential_expires_at_ms=record.expires_at_ms if record else 0,
            session_id=presence.session_id,
            access_ends_at_ms=record.access_ends_at_ms if record else 0,
        )

    def _find_record(self, identity: Identity) -> IdentityRecord | None:
        stored = self._access.view.identities.get((identity.kind.value, identity.name))
        return stored.record if stored else None

    def _issue(self, identity: Identity, key: EllipticCurvePublicKey) -> pb.Issued:
        return self._issuer.issue(identity, key, self._access.replica.staleness_s)

    def _check_rate_limit(self, context: Any) -> None:
        if not self._rate_limiter.take(peer_address(context), self._access.clock.monotonic_s()):
            raise RateLimited("too many unauthenticated attempts", hint="wait a few seconds, then try again")

    async def _try_refresh_state(self, context: Any) -> None:
        """Refresh this coordinator's copy of the cluster state on a best-effort basis. If etcd does not respond
        quickly, the existing copy is used.
        """
        try:
            await self._access.replica.linearize(timeout_s=min(FRESH_TIMEOUT_S, deadline_s(context)))
        except Unavailable:
            if not self._access.replica.loaded.is_set():
                raise


def build_authorities(view: View) -> list[pb.Authority]:
    """Build a protobuf message with the public details of each certificate authority."""
    next_at_ms = {
        name: rotation.next_at_ms for rotation in find_rotations(view) for name in (rotation.old_id, rotation.new_id)
    }
    authorities = []
    for _, stored in sorted(view.authorities.items()):
        record = codec.to_message(stored.record, objects_pb2.AuthorityRecord)
        authorities.append(
            pb.Authority(
                id=record.id,
                purpose=record.purpose,
                phase=record.phase,
                phase_since_ms=record.phase_since_ms,
                certificate_pem=record.certificate_pem,
                pin=record.pin,
                not_after_ms=record.not_after_ms,
                leaf_lifetime_s=record.leaf_lifetime_s,
                next_phase_at_ms=next_at_ms.get(record.id, 0),
                endorsements=record.endorsements,
            )
        )
    return authorities


def parse_role(wire: int, field: str = "role") -> Role | None:
    """Convert a protobuf role to a Role, or return None if the role is unset.

    Raises InvalidSpec for an unknown role.
    """
    if wire and wire not in _WIRE_ROLES:
        raise InvalidSpec([FieldViolation(field, "must be coordinator, agent, viewer, operator or admin")])
    return _WIRE_ROLES.get(wire)


def to_wire_role(role: Role) -> Any:
    return getattr(objects_pb2, f"ROLE_{role.name}")


def _validate_enrollment(request: pb.EnrolRequest) -> tuple[Token, Role | None]:
    """Validate an enrollment request and return its token and role.

    Raises InvalidSpec. The error never includes the token.
    """
    problems = []
    token = parse_token(request.token)
    if token is None:
        problems.append(
            FieldViolation("token", "is not a complete join token; a join token starts with `cl1.` and has four parts")
        )
    if not NAME_PATTERN.fullmatch(request.name):
        problems.append(_INVALID_NAME)
    if token is None or problems:
        raise InvalidSpec(problems)
    return token, parse_role(request.role)


def hash_enrollment(enrollment: EnrollmentRequest) -> bytes:
    """Return a hash of an enrollment request, which is used to detect retries.

    The hash is stored with the request ID and must be equal in all releases, so the class name in it is fixed.
    """
    fields = repr(enrollment).partition("(")[2]
    return hashlib.sha256(f"('enrol', EnrolmentRequest({fields})".encode()).digest()
