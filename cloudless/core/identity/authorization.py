"""Authenticate callers and authorize their requests. The decision depends on the access rules, the caller's identity
record and the request.

A certificate authenticates a caller only if the identity is enrolled, is not revoked, and uses the key that it enrolled
with. A CI credential or user must also not have expired. A call is allowed if all of these conditions hold:

- The rule for the call allows the caller's role.
- The request acts only on behalf of the caller, if the rule requires that.
- The caller has access to every namespace that the request touches.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cloudless.core.identity.access_model import CallScope, Rule
from cloudless.core.identity.access_rules import PACKAGE, find_rule
from cloudless.core.identity.identity_uri import Identity, IdentityKind, describe_actor, kind_of
from cloudless.core.model import IdentityRecord, Role
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import FieldViolation

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import View


@dataclass(frozen=True, slots=True)
class Caller:
    """An authenticated caller.

    `namespaces` restricts a user to those namespaces. An empty tuple means all namespaces. `previews` lists the
    namespaces of their previews. It is not compared, because a new preview must not close the caller's streams.
    """

    name: str
    role: Role
    namespaces: tuple[str, ...] = ()
    is_ci: bool = False
    previews: tuple[str, ...] = field(default=(), compare=False)

    @property
    def label(self) -> str:
        """The caller's name in messages."""
        return describe_actor(self.subject)

    @property
    def subject(self) -> str:
        kind = IdentityKind.CI if self.is_ci else kind_of(self.role)
        return f"{kind.value}/{self.name}"


@dataclass(frozen=True, slots=True)
class RequestFacts:
    """The parts of a request that affect authorization.

    `speaks_for` lists the IDs of the nodes or coordinators that the request claims to come from or reports for.
    `namespaces` lists the namespaces that the request reads or writes; None means all namespaces.
    """

    speaks_for: tuple[str, ...] = ()
    namespaces: tuple[str, ...] | None = ()


@dataclass(frozen=True, slots=True)
class Allowed:
    pass


@dataclass(frozen=True, slots=True)
class Forbidden:
    """The result of a failed authentication or authorization check.

    `reason` explains the denial and `hint` suggests a fix. `known` is False if the caller is not authenticated.
    `problems` lists the manifest fields that caused the denial, if any.
    """

    reason: str
    hint: str = ""
    known: bool = True
    problems: tuple[FieldViolation, ...] = field(default=(), compare=False)
    reason_code: str = ""


NO_FACTS = RequestFacts()
BOOTSTRAP_PERIOD_MS = 3_600_000
"""Duration of the bootstrap period, during which the initial members may be started one after another."""
INITIAL_ENROLLMENT_MS = 60_000
"""Initial members that start together all write their identity records within this time of the first record."""
RESTRICTABLE_ROLES = (Role.VIEWER, Role.OPERATOR)
_DENIED_TO_CI = {
    f"{PACKAGE}VolumeBackupService/DeleteVolumeBackups": "delete backups",
    f"{PACKAGE}VolumeBackupService/DisableVolumeBackups": "disable backups",
}
"""`core.protection.ci_data_guard` has the rules that depend on the request."""
_RANK = {Role.VIEWER: 1, Role.OPERATOR: 2, Role.ADMIN: 3}


def authenticate(
    identity: Identity,
    cluster_id: str,
    record: IdentityRecord | None,
    key_hash: str,
    *,
    allow_unenrolled: bool = False,
    now_ms: float = math.inf,
) -> Caller | Forbidden:
    """Authenticate a caller by comparing its certificate with the stored identity record. Both the identity and the key
    hash are checked.

    If `allow_unenrolled` is set, a coordinator without a record is accepted (see `allows_unenrolled_coordinator`).
    Otherwise the CA key alone is not enough to act as a coordinator, because the holder also needs write access to the
    store. Without `now_ms`, every identity that can expire counts as expired.
    """
    if identity.cluster_id != cluster_id:
        return Forbidden(f"identity {identity} does not belong to cluster {cluster_id}", known=False)
    if identity.kind is IdentityKind.CI:
        return authenticate_ci(identity.name, record, key_hash, now_ms)
    if record is None:
        if allow_unenrolled and identity.kind is IdentityKind.COORDINATOR:
            return Caller(identity.name, Role.COORDINATOR)
        return Forbidden(f"{identity.subject} is not enrolled", "enroll again with a new token", known=False)
    if record.revoked_at_ms:
        return Forbidden(f"{identity.subject} was revoked", record.revoked_reason, known=False)
    if (record.key_hashes or record.console_only) and key_hash not in record.key_hashes:
        return Forbidden(
            f"the client's key does not match the enrolled key of identity {identity.subject}",
            "if two machines have the same name, rename one of them; if this machine has an outdated private key, "
            "delete the key",
            known=False,
        )
    if has_expired(record, now_ms):
        return Forbidden(f"the access of user {identity.name} has expired", "ask an admin to extend it", known=False)
    return Caller(identity.name, record.role, record.namespaces)


def authenticate_ci(name: str, record: IdentityRecord | None, key_hash: str, now_ms: float) -> Caller | Forbidden:
    """Authenticate a caller that has proven to hold the key `key_hash` as the CI credential `name`.

    A caller with the wrong key gets the same response whether or not the name exists.
    """
    if record is None or key_hash not in record.key_hashes:
        reason = "does not exist in this cluster, or was replaced by a new credential with the same name"
    elif record.revoked_at_ms:
        reason = f"was revoked: {record.revoked_reason}" if record.revoked_reason else "was revoked"
    elif has_expired(record, now_ms):
        reason = "has expired"
    elif record.role not in RESTRICTABLE_ROLES or not record.namespaces:
        reason = "is invalid, because it is not a viewer or operator that is bound to namespaces"
    else:
        return Caller(name, record.role, record.namespaces, is_ci=True)
    hint = "ask an admin to create a new credential with `cloudless credential create`"
    return Forbidden(f"CI credential {name} {reason}", hint, known=False)


def has_expired(record: IdentityRecord, now_ms: float) -> bool:
    """Return whether an identity has expired. Only CI credentials and users expire."""
    return 0 < (record.expires_at_ms or record.access_ends_at_ms) <= now_ms


def allows_unenrolled_coordinator(view: View | None, rule: Rule | None, now_ms: int) -> bool:
    """Return whether a coordinator that is not enrolled yet may call an RPC. Such a coordinator has no identity record.

    Initial members sign their own certificates before the store exists, so no record is required until the first
    coordinator has written one. A late initial member may still join until `BOOTSTRAP_PERIOD_MS` after that first
    record. A coordinator that joins later with a token gets its record when it uses the token. Without the time limit,
    a bootstrap file that is found years later, or the credentials of a revoked coordinator whose record was deleted,
    would be enough to become a member.
    """
    if rule is None:
        return False
    if view is None:
        return rule.early
    bootstrapped_at_ms = _bootstrapped_at_ms(view)
    return bootstrapped_at_ms is None or (rule.newcomers and now_ms - bootstrapped_at_ms < BOOTSTRAP_PERIOD_MS)


def expects_initial_members(view: View, now_ms: int) -> bool:
    """Return whether a new cluster is still in the enrollment period for the coordinators that bootstrap it."""
    bootstrapped_at_ms = _bootstrapped_at_ms(view)
    return bootstrapped_at_ms is None or now_ms - bootstrapped_at_ms < INITIAL_ENROLLMENT_MS


def _bootstrapped_at_ms(view: View) -> int | None:
    """Return the enrollment time of the first coordinator, or None if no coordinator is enrolled."""
    coordinators = (entry for (kind, _), entry in view.identities.items() if kind == IdentityKind.COORDINATOR.value)
    return min((entry.record.enrolled_at_ms for entry in coordinators), default=None)


def authenticate_without_state(identity: Identity, rule: Rule | None) -> Caller | None:
    """Authenticate a caller by its certificate alone, without looking up its identity record. This is used until the
    cluster state is available.

    Return None if a certificate is not sufficient for the call. A coordinator that starts while there is no quorum
    never loads the state, but its operator must be able to find out why. Certificates do not contain roles, so every
    user is treated as a viewer. An agent may make only the calls that agents are always allowed to make.
    """
    if not allows_unenrolled_coordinator(None, rule, 0):
        return None
    match identity.kind:
        case IdentityKind.COORDINATOR:
            return Caller(identity.name, Role.COORDINATOR)
        case IdentityKind.PERSON:
            return Caller(identity.name, Role.VIEWER)
        case IdentityKind.AGENT:
            return Caller(identity.name, Role.AGENT) if rule is not None and Role.AGENT in rule.machines else None
        case IdentityKind.CI:
            return None  # the credential may have expired


def needs_facts(caller: Caller | None, method: str) -> bool:
    """Return whether authorization depends on the content of the request. If so, `authorize` needs the `RequestFacts`,
    which are expensive to compute.
    """
    rule = find_rule(method)
    if rule is None or caller is None:
        return False
    return (rule.own and caller.role in (Role.COORDINATOR, Role.AGENT)) or bool(caller.namespaces)


def authorize_method(caller: Caller | None, method: str) -> Allowed | Forbidden:
    """Check whether the caller's role may call `method`, regardless of the request's content."""
    rule = find_rule(method)
    if rule is None:
        return Forbidden(
            f"the method {method} has no access rule, so all calls to it are denied", known=caller is not None
        )
    if rule.anyone:
        return Allowed()
    if caller is None:
        return Forbidden(
            f"{method} requires authentication",
            "run `cloudless login`, or join with a token (`cloudless token create`)",
            known=False,
        )
    if caller.role in (Role.COORDINATOR, Role.AGENT):
        if caller.role in rule.machines:
            return Allowed()
        return Forbidden(
            f"access denied for {caller.subject}: the {caller.role.value.lower()} role is not allowed to call the "
            f"method {method}"
        )
    return _check_user_role(caller, method, rule)


def authorize(caller: Caller | None, method: str, facts: RequestFacts = NO_FACTS) -> Allowed | Forbidden:
    """Check whether the caller may make this specific request.

    `method` has the form `package.Service/Method`.
    """
    decision, rule = authorize_method(caller, method), find_rule(method)
    if caller is None or isinstance(decision, Forbidden) or rule is None or rule.anyone:
        return decision
    if caller.role in (Role.COORDINATOR, Role.AGENT):
        others = sorted({name for name in facts.speaks_for if name != caller.name}) if rule.own else []
        if others:
            return Forbidden(
                f"caller {caller.subject} is not allowed to act on behalf of another identity: "
                f"{', '.join(others[:3]) or 'an empty ID'}"
            )
        return Allowed()
    return _check_namespaces(caller, method, rule, facts)


def _check_user_role(caller: Caller, method: str, rule: Rule) -> Allowed | Forbidden:
    if rule.people is None:
        return Forbidden(f"access denied for {caller.subject}: users are not allowed to call {method}")
    if _RANK[caller.role] < _RANK[rule.people]:
        return Forbidden(
            f"user {caller.label} has the {caller.role.value.lower()} role, but this request requires the "
            f"{rule.people.value.lower()} role",
            "sign in as a user with that role" if caller.is_ci else "ask an admin for a token with the required role",
        )
    if caller.is_ci and method in _DENIED_TO_CI:
        return forbid_ci(caller, _DENIED_TO_CI[method])
    return Allowed()


def forbid_ci(caller: Caller, action: str) -> Forbidden:
    return Forbidden(f"CI credential {caller.name} cannot {action}", "do this as a user with the operator role")


def _check_namespaces(caller: Caller, method: str, rule: Rule, facts: RequestFacts) -> Allowed | Forbidden:
    if not caller.namespaces or rule.reach is CallScope.SHARED:
        return Allowed()
    bound_to = ", ".join(caller.namespaces)
    if rule.reach is CallScope.CLUSTER:
        return Forbidden(
            f"user {caller.label} is restricted to {bound_to} and cannot make requests that concern the whole cluster",
            "ask an admin to do this",
        )
    if facts.namespaces is None:
        return Forbidden(
            f"user {caller.label} is restricted to {bound_to} and cannot make requests across all namespaces",
            "select a namespace with --namespace",
        )
    allowed = {name for name in (*caller.namespaces, *caller.previews) if not name.endswith("*")}
    others = sorted({*facts.namespaces} - allowed)
    if others:
        return Forbidden(
            f"user {caller.label} is restricted to {bound_to} and cannot access {', '.join(others[:3])}",
            reason_code=ReasonCode.NAMESPACE_FORBIDDEN,
        )
    return Allowed()
