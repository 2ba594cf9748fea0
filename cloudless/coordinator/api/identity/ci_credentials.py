"""The IdentityService handler that creates CI credentials.

A CI credential is an identity, so the handlers in `identity` list and revoke it. The handler in `enrollment` issues its
certificates. The private key never reaches a coordinator.
"""

from __future__ import annotations

from typing import Any

from cloudless.adapters.pki.certificate import hash_key
from cloudless.adapters.pki.csr import read_csr
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.identity.enrollment import parse_role
from cloudless.coordinator.api.state_access import WriteDecision, with_puts
from cloudless.coordinator.identity.caller import current_actor
from cloudless.core.identity.ca_rotation import list_authorities
from cloudless.core.identity.ci_credentials import TTL_DEFAULT_S, plan_credential, validate_credential
from cloudless.core.model import AuthorityPhase, AuthorityPurpose, IdentityRecord, Role
from cloudless.core.state import View
from cloudless.errors import Conflict, InvalidSpec
from cloudless.rpc.v1 import identity_pb2 as pb


class CiCredentialHandlers:
    """Handle the CreateCiCredential RPC."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access

    async def CreateCiCredential(
        self, request: pb.CreateCiCredentialRequest, context: Any
    ) -> pb.CreateCiCredentialResponse:
        record = self._build_record(request)

        def decide(view: View) -> WriteDecision:
            answer = {"pins": _list_pins(view), "expires_at_ms": record.expires_at_ms}
            message = f"{record.role.value.lower()} with access to {', '.join(record.namespaces)}"
            event = self._access.event("CredentialCreated", f"ci/{record.name}", message)
            return WriteDecision(with_puts(plan_credential(view, record), event), answer)

        content = repr(("ci", record.name, record.role.value, record.namespaces, record.key_hashes, request.ttl_s))
        written = await self._access.write(request.options, content.encode(), decide, context)
        return pb.CreateCiCredentialResponse(header=self._access.header(written.revision), **written.answer)

    def _build_record(self, request: pb.CreateCiCredentialRequest) -> IdentityRecord:
        now_ms = self._access.clock.wall_ms()
        record = IdentityRecord(
            name=request.name,
            role=parse_role(request.role) or Role.OPERATOR,
            namespaces=tuple(dict.fromkeys(request.namespaces)),
            key_hashes=(hash_key(read_csr(request.csr_pem)),),
            previews_max=request.previews_max,
            enrolled_at_ms=now_ms,
            enrolled_by=current_actor(),
            expires_at_ms=now_ms + (request.ttl_s or TTL_DEFAULT_S) * 1000,
        )
        if problems := validate_credential(record):
            raise InvalidSpec(problems)
        return record


def _list_pins(view: View) -> list[str]:
    """Return the pins of the signing CA and of its successor, if a rotation has started. Raises Conflict without TLS.

    A retiring CA is omitted, because its key may have leaked.
    """
    records = [authority.record for authority in list_authorities(view, AuthorityPurpose.CLUSTER)]
    if not records:
        raise Conflict(
            "CI credentials require TLS, but this cluster has no certificate authority",
            hint="set CLOUDLESS_TLS_ENABLED=true on all coordinators and agents; see docs/guides/security.md",
        )
    return [record.pin for record in records if record.phase is not AuthorityPhase.RETIRING]
