"""IdentityService handlers that let admins manage join tokens, identities and certificate authorities.

The handlers that issue certificates are in `enrollment`.

A token is shown only once, and the store keeps a hash of its secret. For the ten minutes that a response is retained,
the store also keeps the token encrypted with the cluster key. If the response is lost, the request can be retried on
any coordinator and still creates only one token.
"""

from __future__ import annotations

import secrets
from dataclasses import replace
from typing import Any

from cloudless.adapters.pki.certificate_authority import LEAF_LIFETIME_MAX_S, LEAF_LIFETIME_MIN_S
from cloudless.coordinator.api.identity.enrollment import build_authorities, parse_role, to_wire_role
from cloudless.coordinator.api.identity.requested_grants import read_access_s
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, serialize_request, with_puts
from cloudless.coordinator.identity.ca_rotation import build_next_authorities
from cloudless.coordinator.identity.caller import current_actor, find_current_caller
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.core.identity.access_expiry import compute_access_end_ms
from cloudless.core.identity.ca_rotation import find_issuing, find_rotations, plan_rotation, plan_rotation_start
from cloudless.core.identity.credential_lifecycle import (
    check_token,
    check_token_lists,
    plan_identity_revocation,
    plan_token,
    plan_token_revocation,
)
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.identity.join_tokens import ID_BYTES, SECRET_BYTES, TTL_DEFAULT_S, Token, token_id_from
from cloudless.core.identity.session_revocation import guard_token_creation
from cloudless.core.model import AuthorityPurpose, TokenRecord
from cloudless.core.plan import Change, merge_changes
from cloudless.core.state import Token as HeldToken
from cloudless.core.state import View
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

REASON_LENGTH_MAX = 200
PURPOSES_MAX = 16
_WIRE_PURPOSES = {getattr(objects_pb2, f"AUTHORITY_PURPOSE_{purpose.name}"): purpose for purpose in AuthorityPurpose}


class IdentityAdmin:
    """Handle the admin RPCs for join tokens, identities and certificate authorities."""

    def __init__(self, access: StateAccess, issuer: Issuer) -> None:
        self._access = access
        self._issuer = issuer

    # --- tokens ---

    async def CreateToken(self, request: pb.CreateTokenRequest, context: Any) -> pb.CreateTokenResponse:
        authority, key = self._issuer.get_authority(), self._issuer.get_cluster_key()
        token = Token(
            token_id_from(secrets.token_bytes(ID_BYTES)), secrets.token_bytes(SECRET_BYTES), authority.record.pin
        )
        requested = self._build_token(request, token)
        encrypted = key.encrypt(token.text.encode(), _encryption_label(token.id)).hex()

        def decide(view: View) -> WriteDecision:
            record = _limit_access(view, requested, read_access_s(request))
            event = self._access.event("TokenCreated", f"token/{token.id}", _describe_token(record))
            answer = {"id": token.id, "sealed": encrypted, "expires_at_ms": record.expires_at_ms}
            answer["access_ends_at_ms"] = record.access_ends_at_ms
            return WriteDecision(with_puts(_plan_token(view, record), event), answer)

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        answer = written.answer
        text = self._issuer.unseal(bytes.fromhex(answer["sealed"]), _encryption_label(answer["id"])).decode()
        return pb.CreateTokenResponse(
            header=self._access.header(written.revision),
            token=text,
            id=answer["id"],
            expires_at_ms=answer["expires_at_ms"],
            access_ends_at_ms=answer.get("access_ends_at_ms", 0),
        )

    def _build_token(self, request: pb.CreateTokenRequest, token: Token) -> TokenRecord:
        if problems := check_token_lists(request.names, request.namespaces):
            raise InvalidSpec(problems)
        role = parse_role(request.role)
        if role is None:
            raise InvalidSpec([FieldViolation("role", "must be coordinator, agent, viewer, operator or admin")])
        now_ms = self._access.clock.wall_ms()
        record = TokenRecord(
            id=token.id,
            secret_hash=token.secret_hash,
            role=role,
            names=tuple(dict.fromkeys(request.names)),
            namespaces=tuple(dict.fromkeys(request.namespaces)),
            uses_total=request.uses or 1,
            uses_left=request.uses or 1,
            created_at_ms=now_ms,
            created_by=current_actor(),
            expires_at_ms=now_ms + (request.ttl_s or TTL_DEFAULT_S) * 1000,
            pin=token.pin,
            description=request.description,
        )
        if problems := check_token(record):
            raise InvalidSpec(problems)
        return record

    async def ListTokens(self, request: pb.ListTokensRequest, context: Any) -> pb.ListTokensResponse:
        view = await self._access.read_view(request.read, context)
        # A joining client sees only the issuing CA. A token that pins an older CA fails even if that CA is trusted.
        issuing = find_issuing(view, AuthorityPurpose.CLUSTER)
        pin = issuing.pin if issuing else ""
        tokens = [_to_token(stored, pin, self._access.clock.wall_ms()) for _, stored in sorted(view.tokens.items())]
        tokens.sort(key=lambda token: (token.created_at_ms, token.id))
        return pb.ListTokensResponse(
            header=self._access.header(), tokens=[token for token in tokens if request.all or token.state == "good"]
        )

    async def RevokeToken(self, request: pb.RevokeTokenRequest, context: Any) -> pb.RevokeTokenResponse:
        if not request.id:
            raise InvalidSpec([FieldViolation("id", "is required")])

        def decide(view: View) -> WriteDecision:
            _, change = plan_token_revocation(view, request.id, self._access.clock.wall_ms())
            return self._with_event(
                change, "TokenRevoked", f"token/{request.id}", "the join token was revoked and can no longer be used"
            )

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        return pb.RevokeTokenResponse(header=self._access.header(written.revision))

    # --- identities ---

    async def ListIdentities(self, request: pb.ListIdentitiesRequest, context: Any) -> pb.ListIdentitiesResponse:
        if request.kind:
            _check_kind(request.kind)
        view = await self._access.read_view(request.read, context)
        return pb.ListIdentitiesResponse(
            header=self._access.header(),
            identities=[
                pb.EnrolledIdentity(
                    record=codec.to_message(stored.record, objects_pb2.IdentityRecord),
                    kind=kind,
                    revision=stored.mod_revision,
                )
                for (kind, _), stored in sorted(view.identities.items())
                if request.kind in ("", kind)
            ],
        )

    async def RevokeIdentity(self, request: pb.RevokeIdentityRequest, context: Any) -> pb.RevokeIdentityResponse:
        _check_kind(request.kind)
        if len(request.reason) > REASON_LENGTH_MAX:
            raise InvalidSpec([FieldViolation("reason", f"must be at most {REASON_LENGTH_MAX} characters long")])

        def decide(view: View) -> WriteDecision:
            now_ms = self._access.clock.wall_ms()
            _, change = plan_identity_revocation(view, request.kind, request.name, request.reason, now_ms)
            subject = f"{request.kind}/{request.name}"
            return self._with_event(change, "IdentityRevoked", subject, request.reason or "no reason given")

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        return pb.RevokeIdentityResponse(header=self._access.header(written.revision))

    # --- authorities ---

    async def RotateCa(self, request: pb.RotateCaRequest, context: Any) -> pb.RotateCaResponse:
        purposes = _check_rotation(request)
        self._issuer.get_cluster_key()

        def decide(view: View) -> WriteDecision:
            now_ms = self._access.clock.wall_ms()
            if request.hurry and any(rotation.purpose in purposes for rotation in find_rotations(view)):
                steps = plan_rotation(view, now_ms, hurry=True, purposes=purposes)
                change = merge_changes(*steps) if steps else None
            else:
                new_authorities = build_next_authorities(self._issuer, view, purposes, now_ms, request.leaf_lifetime_s)
                change = plan_rotation_start(view, new_authorities)
            return self._with_event(change, "TrustChanged", "cluster/pki", change.reason if change else "")

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.RotateCaResponse(
            header=self._access.header(written.revision), authorities=build_authorities(self._access.view)
        )

    def _with_event(self, change: Change | None, kind: str, subject: str, message: str) -> WriteDecision:
        if change is None:
            return WriteDecision(None, {})
        return WriteDecision(with_puts(change, self._access.event(kind, subject, message)), {})


def _limit_access(view: View, token: TokenRecord, access_s: int | None) -> TokenRecord:
    """Set the end of the access that the token grants. The token itself expires no later."""
    names = token.names or ("",)
    ends_ms = {compute_access_end_ms(view, name, token.role, access_s, token.created_at_ms) for name in names}
    if len(ends_ms) > 1:
        raise InvalidSpec(
            [FieldViolation("names", "the access of these users ends at different times; invite each separately")]
        )
    (ends_at_ms,) = ends_ms
    if not ends_at_ms:
        return token
    return replace(token, access_ends_at_ms=ends_at_ms, expires_at_ms=min(token.expires_at_ms, ends_at_ms))


def _plan_token(view: View, record: TokenRecord) -> Change:
    creator = find_current_caller()
    if creator is None or not creator.session_id:
        return plan_token(view, record)
    guard = guard_token_creation(view, record, creator.session_token)
    return merge_changes(plan_token(view, replace(record, session_id=creator.session_id)), guard)


def _check_rotation(request: pb.RotateCaRequest) -> list[AuthorityPurpose]:
    problems = []
    unknown = any(purpose not in _WIRE_PURPOSES for purpose in request.purposes)
    if unknown or len(request.purposes) > PURPOSES_MAX:
        problems.append(
            FieldViolation(
                "purposes", "must list only these certificate authorities: `cluster`, `etcd-peers`, `etcd-clients`"
            )
        )
    if request.leaf_lifetime_s and not LEAF_LIFETIME_MIN_S <= request.leaf_lifetime_s <= LEAF_LIFETIME_MAX_S:
        problems.append(
            FieldViolation("leaf_lifetime_s", f"must be from {LEAF_LIFETIME_MIN_S} to {LEAF_LIFETIME_MAX_S}")
        )
    if problems:
        raise InvalidSpec(problems)
    return list(dict.fromkeys(_WIRE_PURPOSES[purpose] for purpose in request.purposes)) or list(AuthorityPurpose)


def _check_kind(kind: str) -> None:
    valid_kinds = [member.value for member in IdentityKind]
    if kind not in valid_kinds:
        raise InvalidSpec([FieldViolation("kind", f"must be one of {', '.join(valid_kinds)}")])


def _to_token(stored: HeldToken, pin: str, now_ms: int) -> pb.Token:
    record = stored.record
    state = "good"
    if record.revoked_at_ms:
        state = "revoked"
    elif now_ms >= record.expires_at_ms:
        state = "expired"
    elif not record.uses_left:
        state = "spent"
    elif record.pin != pin:
        state = "outdated"
    return pb.Token(
        id=record.id,
        role=to_wire_role(record.role),
        names=record.names,
        namespaces=record.namespaces,
        uses_total=record.uses_total,
        uses_left=record.uses_left,
        created_at_ms=record.created_at_ms,
        created_by=record.created_by,
        expires_at_ms=record.expires_at_ms,
        revoked_at_ms=record.revoked_at_ms,
        description=record.description,
        state=state,
        access_ends_at_ms=record.access_ends_at_ms,
        revision=stored.mod_revision,
    )


def _describe_token(record: TokenRecord) -> str:
    names = f" named {', '.join(record.names)}" if record.names else ""
    namespaces = f" with access to {', '.join(record.namespaces)}" if record.namespaces else ""
    return f"join token for {record.role.value.lower()}s{names}{namespaces}; maximum uses: {record.uses_total}"


def _encryption_label(token_id: str) -> str:
    return f"the text of token {token_id}"
