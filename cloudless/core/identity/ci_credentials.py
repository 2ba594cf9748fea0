"""Validate and plan the creation and the last-use tracking of CI credentials.

A CI credential is an identity of the kind `ci` whose private key is shared by all runners of a pipeline. The key is
generated on the admin's machine, and the identity record contains only the hash of the public key. A runner exchanges
the key for a short-lived certificate, which does not change the cluster state.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.identity.authorization import RESTRICTABLE_ROLES, has_expired
from cloudless.core.identity.credential_lifecycle import NAMES_MAX
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.model import IdentityRecord
from cloudless.core.model.preview import build_preview_namespace
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.errors import AlreadyExists, Conflict, FieldViolation

TTL_DEFAULT_S = 90 * 86_400
TTL_MAX_S = 365 * 86_400
CREDENTIALS_MAX = 1_000
LAST_USE_PRECISION_MS = 300_000
"""The last use of a credential is written to etcd at most once in this period."""
_KIND = IdentityKind.CI.value


def validate_credential(record: IdentityRecord) -> list[FieldViolation]:
    """Validate the identity record of a new CI credential and return all validation errors."""
    problems = []
    if not NAME_PATTERN.fullmatch(record.name):
        problems.append(
            FieldViolation("name", "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'")
        )
    if record.role not in RESTRICTABLE_ROLES:
        problems.append(FieldViolation("role", "must be viewer or operator"))
    if not 1_000 <= record.expires_at_ms - record.enrolled_at_ms <= TTL_MAX_S * 1000:
        problems.append(FieldViolation("ttl_s", f"must be between 1 and {TTL_MAX_S} seconds (365 days)"))
    if not 1 <= len(record.namespaces) <= NAMES_MAX:
        return [*problems, FieldViolation("namespaces", f"must list between 1 and {NAMES_MAX} namespaces")]
    if record.previews_max < 0:
        problems.append(FieldViolation("previews_max", "must not be negative"))
    suffix = build_preview_namespace("") if record.previews_max else ""
    invalid = (name for name in record.namespaces if not NAME_PATTERN.fullmatch(name.removesuffix(suffix)))
    return problems + [FieldViolation("namespaces", f"{name[:70]!r} is not a valid namespace name") for name in invalid]


def plan_credential(view: View, record: IdentityRecord) -> Change:
    """Plan the creation of a CI credential. Raises AlreadyExists or Conflict.

    The name of a revoked or expired credential can be reused. The old key stays invalid, because the new record does
    not contain its hash.
    """
    key, existing = keys.identity(_KIND, record.name), view.identities.get((_KIND, record.name))
    if existing is not None and _is_valid(existing.record, record.enrolled_at_ms):
        raise AlreadyExists(
            f"CI credential {record.name} already exists",
            hint=f"choose another name, or run `cloudless credential revoke {record.name}` first",
        )
    if existing is not None and set(record.key_hashes) & set(existing.record.key_hashes):
        raise Conflict(f"the key of CI credential {record.name} was revoked or has expired", hint="generate a new key")
    if key in view.quarantined:
        raise Conflict(
            f"the record of CI credential {record.name} cannot be read",
            hint="run `cloudless cluster status` for details",
        )
    if _count_valid_credentials(view, record.enrolled_at_ms) >= CREDENTIALS_MAX:
        raise Conflict(
            f"the cluster has reached the limit of {CREDENTIALS_MAX} CI credentials",
            hint="revoke unused credentials with `cloudless credential revoke`",
        )
    return Change(
        puts=(PutRecord(key, record),),
        preconditions=(Precondition(key, existing.mod_revision if existing else 0),),
        reason=f"create CI credential {record.name}",
    )


def plan_last_use(view: View, name: str, used_at_ms: int) -> Change | None:
    """Plan the update of a credential's last use, or return None if the stored time is recent enough.

    The precondition prevents the update from overwriting a concurrent revocation.
    """
    existing = view.identities.get((_KIND, name))
    if existing is None or used_at_ms - existing.record.last_used_at_ms < LAST_USE_PRECISION_MS:
        return None
    key = keys.identity(_KIND, name)
    return Change(
        puts=(PutRecord(key, replace(existing.record, last_used_at_ms=used_at_ms)),),
        preconditions=(Precondition(key, existing.mod_revision),),
        reason=f"record the last use of CI credential {name}",
    )


def _count_valid_credentials(view: View, now_ms: int) -> int:
    records = (entry.record for (kind, _), entry in view.identities.items() if kind == _KIND)
    return sum(_is_valid(record, now_ms) for record in records)


def _is_valid(record: IdentityRecord, now_ms: int) -> bool:
    return not record.revoked_at_ms and not has_expired(record, now_ms)
