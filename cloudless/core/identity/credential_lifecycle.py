"""Plan changes to join tokens, identities and certificate authorities."""

from __future__ import annotations

from collections.abc import Iterable, Sized
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.identity.enrollment import is_creator_revoked
from cloudless.core.identity.identity_uri import kind_of
from cloudless.core.identity.join_tokens import TTL_MAX_S, USES_MAX
from cloudless.core.model import AuthorityRecord, ClusterRecord, IdentityRecord, Role, TokenRecord
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Enrolment, Token, View
from cloudless.errors import Conflict, Denied, FieldViolation, NotFound

TOKENS_MAX = 1_000
TOKEN_REVOCATIONS_MAX = 100
"""The number of tokens that one transaction revokes."""
NAMES_MAX = 100
DESCRIPTION_LENGTH_MAX = 200
TOKEN_RETENTION_MS = 86_400_000
"""How long an expired or revoked token is still listed."""
REVOKED_RETENTION_MS = 180 * 86_400_000
"""How long a revoked or expired identity is retained. This exceeds the maximum certificate lifetime of 90 days."""


def plan_bootstrap(view: View, cluster: ClusterRecord, authorities: Iterable[AuthorityRecord]) -> Change | None:
    """Plan the creation of a new cluster's certificate authorities (CAs). The plan also creates the cluster record if
    it is missing.

    Return None if CAs already exist.
    """
    if view.authorities or any(key.startswith(keys.AUTHORITIES) for key in view.quarantined):
        return None
    records = sorted(authorities, key=lambda record: record.id)
    puts = [PutRecord(keys.authority(record.id), record) for record in records]
    if view.cluster is None:
        puts.append(PutRecord(keys.CLUSTER, cluster))
    return Change(
        puts=tuple(puts),
        preconditions=tuple(Precondition(put.key, 0) for put in puts),
        reason=f"initialize the certificate authorities of cluster {cluster.id}",
    )


def plan_own_identity(view: View, name: str, key_hash: str, cluster_keys: Iterable[str], now_ms: int) -> Change | None:
    """Plan the store update with which a coordinator creates or updates the identity record for itself.

    Return None if the record is up to date or the coordinator was revoked. Coordinators sign their own certificates, so
    the record is written after the key is already in use. `cluster_keys` are the names of the cluster keys that the
    coordinator has.
    """
    kind = kind_of(Role.COORDINATOR).value
    key = keys.identity(kind, name)
    existing = view.identities.get((kind, name))
    if key in view.quarantined or (existing and existing.record.revoked_at_ms):
        return None
    record, reason = (
        IdentityRecord(name=name, role=Role.COORDINATOR),
        f"record which cluster keys are available on coordinator {name}",
    )
    if existing is not None and key_hash in existing.record.key_hashes:
        record = existing.record
    else:
        reason = f"store the key hash of coordinator {name} in its identity record"
        record = replace(record, key_hashes=(key_hash,), enrolled_at_ms=now_ms, enrolled_by="itself")
    record = replace(record, cluster_keys=tuple(sorted(cluster_keys)))
    if existing is not None and record == existing.record:
        return None
    return Change(
        puts=(PutRecord(key, record),),
        preconditions=(Precondition(key, existing.mod_revision if existing else 0),),
        reason=reason,
    )


def check_token_lists(names: Sized, namespaces: Sized) -> list[FieldViolation]:
    """Return a validation error for each list in a join token request (`names` or `namespaces`) that has too many
    entries.
    """
    lists = {"names": len(names), "namespaces": len(namespaces)}
    too_long = {field: count for field, count in lists.items() if count > NAMES_MAX}
    return [
        FieldViolation(field, f"must have at most {NAMES_MAX} entries, but has {count}")
        for field, count in too_long.items()
    ]


def check_token(record: TokenRecord) -> list[FieldViolation]:
    """Validate a new join token and return all validation errors."""
    problems = []
    ttl_s = (record.expires_at_ms - record.created_at_ms) / 1000
    if not 1 <= ttl_s <= TTL_MAX_S:
        problems.append(FieldViolation("ttl_s", f"must be between 1 and {TTL_MAX_S} seconds (30 days)"))
    if not 1 <= record.uses_total <= USES_MAX:
        problems.append(FieldViolation("uses", f"must be between 1 and {USES_MAX}"))
    if too_many := check_token_lists(record.names, record.namespaces):
        return problems + too_many
    for name in record.names:
        if not NAME_PATTERN.fullmatch(name[:-1].rstrip("-.") if name.endswith("*") else name):
            problems.append(
                FieldViolation(
                    "names",
                    f"invalid name {name[:70]!r}: expected an identity name, or a name prefix followed by `*`",
                )
            )
    for namespace in record.namespaces:
        if not NAME_PATTERN.fullmatch(namespace):
            problems.append(FieldViolation("namespaces", f"{namespace[:70]!r} is not a valid namespace name"))
    if record.namespaces and record.role in (Role.COORDINATOR, Role.AGENT, Role.ADMIN):
        problems.append(
            FieldViolation(
                "namespaces", f"a token with the {record.role.value.lower()} role cannot be restricted to namespaces"
            )
        )
    if len(record.description) > DESCRIPTION_LENGTH_MAX:
        problems.append(FieldViolation("description", f"must be at most {DESCRIPTION_LENGTH_MAX} characters"))
    return problems


def plan_token(view: View, record: TokenRecord) -> Change:
    """Plan the creation of a join token. Raises Conflict if the token limit has been reached."""
    if len(view.tokens) >= TOKENS_MAX:
        raise Conflict(
            f"the cluster has reached the limit of {TOKENS_MAX} tokens",
            hint="revoke unused tokens with `cloudless token revoke`",
        )
    key = keys.token(record.id)
    return Change(
        puts=(PutRecord(key, record),),
        preconditions=(Precondition(key, 0),),
        reason=f"create join token {record.id} with role {record.role.value.lower()}",
    )


def list_usable_tokens(view: View, now_ms: int) -> list[TokenRecord]:
    """Return the join tokens that are not used up, expired or revoked."""
    tokens = (entry.record for _, entry in sorted(view.tokens.items()))
    return [token for token in tokens if token.uses_left and token.expires_at_ms > now_ms and not token.revoked_at_ms]


def plan_token_revocation(view: View, token_id: str, now_ms: int) -> tuple[Token, Change | None]:
    """Plan the immediate revocation of a token. Raises NotFound."""
    token = view.tokens.get(token_id)
    if token is None:
        raise NotFound(f"token {token_id} does not exist", hint="run `cloudless token list` to list the tokens")
    if token.record.revoked_at_ms:
        return token, None
    key = keys.token(token_id)
    change = Change(
        puts=(PutRecord(key, replace(token.record, revoked_at_ms=now_ms)),),
        preconditions=(Precondition(key, token.mod_revision),),
        reason=f"revoke token {token_id}",
    )
    return token, change


def plan_identity_revocation(
    view: View, kind: str, name: str, reason: str, now_ms: int
) -> tuple[Enrolment, Change | None]:
    """Plan the immediate revocation of an identity and all its certificates.

    Tokens that the identity created also stop working, because it could use them to enroll again. The last admin cannot
    be revoked, because no user could then enroll another admin. Raises NotFound or Denied.
    """
    existing = view.identities.get((kind, name))
    if existing is None:
        raise NotFound(f"{kind} {name} is not enrolled", hint="run `cloudless identity list` to list the identities")
    if existing.record.revoked_at_ms:
        return existing, None
    admin_guard = guard_remaining_admin(view, existing.record)
    if admin_guard is None:
        raise Denied(
            f"cannot revoke {name}, who is the only admin with a certificate",
            hint="add another admin first; create a join token for the new admin with `cloudless token create "
            "--role admin`",
        )
    key = keys.identity(kind, name)
    change = Change(
        puts=(PutRecord(key, replace(existing.record, revoked_at_ms=now_ms, revoked_reason=reason)),),
        preconditions=(Precondition(key, existing.mod_revision), *admin_guard),
        reason=f"revoke {kind}/{name}: {reason or 'no reason given'}",
    )
    return existing, change


def plan_orphaned_token_revocation(view: View, now_ms: int) -> tuple[Change, ...]:
    """Plan the revocation of every join token whose creator has been revoked.

    The tokens then stay invalid even if the same name is enrolled again.
    """
    changes = []
    for token_id, token in sorted(view.tokens.items()):
        if is_creator_revoked(view, token.record) and not token.record.revoked_at_ms:
            _, change = plan_token_revocation(view, token_id, now_ms)
            changes.append(change)
    return tuple(change for change in changes if change is not None)


def plan_token_reap(view: View, now_ms: int) -> tuple[Change, ...]:
    """Plan the deletion of tokens that have been obsolete for more than a day."""
    stale = [
        token
        for token_id, token in sorted(view.tokens.items())
        if now_ms - _find_obsolete_at_ms(token.record) > TOKEN_RETENTION_MS
    ]
    return tuple(
        Change(
            deletes=(keys.token(token.record.id),),
            preconditions=(Precondition(keys.token(token.record.id), token.mod_revision),),
            reason=f"delete token {token.record.id}",
        )
        for token in stale
    )


def _find_obsolete_at_ms(token: TokenRecord) -> int:
    """A lapsed invitation is needed until its access ends, because a new invitation keeps that end."""
    access_ends_at_ms = token.access_ends_at_ms if token.uses_left else 0
    return token.revoked_at_ms or max(token.expires_at_ms, access_ends_at_ms)


def plan_identity_reap(view: View, now_ms: int) -> tuple[Change, ...]:
    """Plan the deletion of identities that were revoked or expired long ago. An identity is deleted only after all of
    its certificates have expired.
    """
    changes = []
    for (kind, name), entry in sorted(view.identities.items()):
        invalid_at_ms = entry.record.revoked_at_ms or entry.record.expires_at_ms
        if invalid_at_ms and now_ms - invalid_at_ms > REVOKED_RETENTION_MS:
            key, cause = keys.identity(kind, name), "was revoked" if entry.record.revoked_at_ms else "expired"
            changes.append(
                Change(
                    deletes=(key,),
                    preconditions=(Precondition(key, entry.mod_revision),),
                    reason=f"delete the record of identity {kind}/{name}, which {cause} long ago",
                )
            )
    return tuple(changes)


def guard_remaining_admin(view: View, removed: IdentityRecord) -> tuple[Precondition, ...] | None:
    """Return the preconditions for revoking or demoting an identity, or None for the last admin with a certificate.

    The preconditions prevent two concurrent requests from removing the last two of these admins.
    """
    if not _is_certificate_admin(removed):
        return ()
    for (kind, name), entry in sorted(view.identities.items()):
        if name != removed.name and _is_certificate_admin(entry.record):
            return (Precondition(keys.identity(kind, name), entry.mod_revision),)
    return None


def _is_certificate_admin(record: IdentityRecord) -> bool:
    """Return whether the identity is an admin who keeps access if the console is unpublished."""
    return record.role is Role.ADMIN and not record.revoked_at_ms and not record.console_only
