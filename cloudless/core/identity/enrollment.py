"""Plan the enrollment of new identities and the renewal of their certificates. Enrollment requires a join token.

Using the token and creating the identity are one transaction, which commits only if both records are unchanged. If two
coordinators receive the last use of a token concurrently, only one enrollment succeeds. The other coordinator plans
again and finds that the token is used up.

    existing identity           token has this exact name      token has a wildcard or no name
    none                        enroll                         enroll
    same key, same token        accept without using token     accept without using token (the response was lost)
    different key, or revoked   enroll, replace the old key    reject: a generic token must not take over an identity

If another running machine has the same name, the error suggests a different name. A token for that exact name would
revoke the other machine's key, so the error suggests such a token only if the other machine is unresponsive.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.identity.identity_uri import Identity, IdentityKind, kind_of
from cloudless.core.identity.join_tokens import TokenStatus, allows_name, has_exact_name, validate_token
from cloudless.core.model import IdentityRecord, Role, TokenRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Enrolment, View
from cloudless.errors import Conflict, Denied, Unauthenticated

USER_RENEWAL_GRACE_MS = 30 * 86_400_000
"""A user whose certificate expired longer ago than this needs a new token. Machines may return at any time."""
KEYS_MAX = 2
"""Number of valid keys per identity. The previous key stays valid because open connections may still use it."""


@dataclass(frozen=True, slots=True)
class EnrollmentRequest:
    """A request to enroll as `name` with a join token.

    The requester has already proven that it holds the key. If `role` is None, the token's role is used.
    """

    token_id: str
    presented_hash: str
    name: str
    key_hash: str
    role: Role | None = None


@dataclass(frozen=True, slots=True)
class Admission:
    """The result of a successful enrollment or renewal.

    `change` is None if the identity is already enrolled and only requests its certificate again.
    """

    record: IdentityRecord
    change: Change | None


def plan_enrollment(view: View, request: EnrollmentRequest, now_ms: int) -> Admission:
    """Validate an enrollment request and plan the change that enrolls the identity.

    Raises Unauthenticated, Denied or Conflict.
    """
    token = view.tokens.get(request.token_id)
    status = validate_token(token.record if token else None, request.presented_hash, request.role, request.name, now_ms)
    if token is None or status not in (TokenStatus.GOOD, TokenStatus.SPENT):
        raise _token_error(status, token.record if token else None, request)
    if is_creator_revoked(view, token.record):
        raise Denied(
            f"token {token.record.id} is no longer valid because it was created by the revoked identity "
            f"{token.record.created_by}",
            hint=_new_token_hint(token.record),
        )
    kind = kind_of(token.record.role).value
    key = keys.identity(kind, request.name)
    existing = view.identities.get((kind, request.name))
    if existing is not None and _is_retry(existing.record, request):
        return Admission(existing.record, None)
    if status is TokenStatus.SPENT:
        raise _token_error(status, token.record, request)
    if key in view.quarantined:
        raise Conflict(
            f"the identity record of {kind}/{request.name} cannot be read",
            hint="run `cloudless cluster status` for details",
        )
    if existing is not None and not has_exact_name(token.record, request.name):
        raise _name_conflict_error(view, existing, request)
    record = IdentityRecord(
        name=request.name,
        role=token.record.role,
        namespaces=token.record.namespaces,
        key_hashes=(request.key_hash,),
        enrolled_at_ms=now_ms,
        enrolled_by=token.record.id,
        access_ends_at_ms=token.record.access_ends_at_ms,
    )
    change = Change(
        puts=(
            PutRecord(keys.token(token.record.id), replace(token.record, uses_left=token.record.uses_left - 1)),
            PutRecord(key, record),
        ),
        preconditions=(
            Precondition(keys.token(token.record.id), token.mod_revision),
            Precondition(key, existing.mod_revision if existing else 0),
        ),
        reason=f"enroll {kind}/{request.name} with token {token.record.id}",
    )
    return Admission(record, change)


def is_creator_revoked(view: View, token: TokenRecord) -> bool:
    """Return whether the token's creator has been revoked.

    Such a token must be rejected, because its creator could use it to regain access.
    """
    kind, _, name = token.created_by.partition("/")
    creator = view.identities.get((kind, name))
    return creator is not None and creator.record.revoked_at_ms > 0


def plan_renewal(view: View, identity: Identity, presented_hash: str, key_hash: str) -> Admission:
    """Plan the renewal of a certificate, optionally for a new key.

    The identity has proven that it holds the key `presented_hash`, and requests a certificate for the key `key_hash`.
    Nothing is written if the key is unchanged, so certificates can be renewed while the store rejects writes. Raises
    Denied.
    """
    if identity.kind is IdentityKind.CI:  # a runner must not be able to replace the key that all runners share
        raise Denied(
            f"the certificate of CI credential {identity.name} cannot be renewed",
            hint="request a new certificate with IssueCiCertificate",
        )
    existing = view.identities.get((identity.kind.value, identity.name))
    key = keys.identity(identity.kind.value, identity.name)
    if existing is None or existing.record.revoked_at_ms:
        reason = "was revoked" if existing else "is not enrolled"
        raise Denied(f"{identity.subject} {reason}", hint=_reenrollment_hint(view, identity))
    record = existing.record
    if presented_hash not in record.key_hashes:
        raise Denied(
            f"the client's key does not match the enrolled key of identity {identity.subject}",
            hint=_reenrollment_hint(view, identity),
        )
    if key_hash == presented_hash:
        return Admission(record, None)
    record = replace(record, key_hashes=tuple(dict.fromkeys((key_hash, presented_hash)))[:KEYS_MAX])
    change = Change(
        puts=(PutRecord(key, record),),
        preconditions=(Precondition(key, existing.mod_revision),),
        reason=f"change the key of {identity.subject}",
    )
    return Admission(record, change)


def check_renewal_grace(identity: Identity, not_after_ms: int, now_ms: int) -> None:
    """Raise Denied if a user's certificate expired too long ago to be renewed."""
    if not identity.serves and now_ms - not_after_ms > USER_RENEWAL_GRACE_MS:
        raise Denied(
            f"the certificate of {identity.subject} expired too long ago to be renewed", hint="log in with a new token"
        )


def _reenrollment_hint(view: View, identity: Identity) -> str:
    if not identity.serves:
        return "log in with a new token"
    if _find_live_address(view, identity.kind, identity.name):
        return f"the name {identity.name} is already in use by another running machine; {_UNIQUE_ID_HINT}"
    command = f"cloudless token create --role {identity.kind.value} --name {identity.name}"
    return f"run `{command}` to create a join token, then restart {identity.kind.value} {identity.name} with that token"


_UNIQUE_ID_HINT = "set a unique CLOUDLESS_NODE_ID on this machine and restart cloudless with a new join token"


def _find_live_address(view: View, kind: IdentityKind, name: str) -> str:
    """Return the address of the running coordinator or agent that has the given name. Return "" if the address is
    unknown.
    """
    if kind is IdentityKind.COORDINATOR:
        coordinator = view.coordinators.get(name)
        return coordinator.api_address if coordinator else ""
    node = view.nodes.get(name) if kind is IdentityKind.AGENT else None
    return node.info.address if node and node.info and node.reachable else ""


def _is_retry(record: IdentityRecord, request: EnrollmentRequest) -> bool:
    """Return whether a request repeats a successful enrollment with the same join token and key.

    A client retries if the response to its first request was lost.
    """
    return record.enrolled_by == request.token_id and request.key_hash in record.key_hashes and not record.revoked_at_ms


def _name_conflict_error(view: View, existing: Enrolment, request: EnrollmentRequest) -> Conflict:
    role = existing.record.role
    kind = kind_of(role)
    command = f"`cloudless token create --role {role.value.lower()} --name {request.name}`"
    if existing.record.revoked_at_ms:
        return Conflict(
            f"{kind.value}/{request.name} was revoked",
            hint=f"to re-enroll this identity, create a join token by running {command}",
        )
    message = f"identity {kind.value}/{request.name} is already enrolled with a different key"
    if address := _find_live_address(view, kind, request.name):
        return Conflict(
            f"{message}: another machine (address {address}) is using the name {request.name}",
            hint=_UNIQUE_ID_HINT,
        )
    if kind is IdentityKind.PERSON:
        return Conflict(
            message, hint=f"choose a different name; if user {request.name} has lost their private key, run {command}"
        )
    return Conflict(
        message,
        hint=f"if this machine lost its data directory, run {command} and re-enroll with the new token. If "
        f"another machine has the same node ID, {_UNIQUE_ID_HINT}",
    )


def _token_error(
    status: TokenStatus, token: TokenRecord | None, request: EnrollmentRequest
) -> Denied | Unauthenticated:
    if status is TokenStatus.UNKNOWN or token is None:
        return Unauthenticated(
            TokenStatus.UNKNOWN.value, hint="check the token with `cloudless token list`, or create a new token"
        )
    if status is TokenStatus.WRONG_ROLE:
        return Denied(f"token {token.id} is valid only for the {token.role.value.lower()} role")
    if status is TokenStatus.WRONG_NAME or not allows_name(token, request.name):
        return Denied(
            f"token {token.id} does not allow the name {request.name}; allowed names: {', '.join(token.names)}"
        )
    return Denied(f"{status.value} ({token.id})", hint=_new_token_hint(token))


def _new_token_hint(token: TokenRecord) -> str:
    """Return a hint that shows how to create a replacement for an unusable join token."""
    if token.access_ends_at_ms:  # `token create` would grant access without an end.
        return "ask an admin to invite you again with `cloudless user invite` and `--expires`"
    flags = [f"--role {token.role.value.lower()}"]
    flags += [f"--name '{name}'" if name.endswith("*") else f"--name {name}" for name in token.names]
    flags += [f"--bind {namespace}" for namespace in token.namespaces]
    return f"ask an admin to create a new token with `cloudless token create {' '.join(flags)}`"
