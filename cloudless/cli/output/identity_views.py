"""Define the table and JSON output for tokens, identities, users, CI credentials and certificate authorities."""

from __future__ import annotations

from cloudless.cli.options.durations import format_age, format_duration
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.serialization import format_enum, to_plain
from cloudless.client.operations.identity.users import ACTIVE, User
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.rpc.v1.identity_pb2 import Authority, EnrolledIdentity, Token
from cloudless.rpc.v1.objects_pb2 import AuthorityPhase, AuthorityPurpose, EventRecord, IdentityRecord, Role


def _format_role(number: int) -> str:
    return format_enum(Role.DESCRIPTOR, number).lower()


def format_remaining(at_ms: int) -> str:
    remaining_ms = at_ms - now_ms()
    return format_duration(remaining_ms / 1000) if remaining_ms > 0 else "expired"


TOKENS: Listing[Token] = Listing(
    kind="token",
    name=lambda t: t.id,
    plain=to_plain,
    columns=[
        Column("ID", lambda t: t.id),
        Column("ROLE", lambda t: _format_role(t.role)),
        Column("STATE", lambda t: t.state),
        Column("USES", lambda t: f"{t.uses_left}/{t.uses_total}"),
        Column("EXPIRES IN", lambda t: format_remaining(t.expires_at_ms)),
        Column("NAMES", lambda t: ",".join(t.names) or "any"),
        Column("DESCRIPTION", lambda t: t.description or "-"),
        Column("NAMESPACES", lambda t: ",".join(t.namespaces) or "-", wide=True),
        Column("AGE", lambda t: format_age(t.created_at_ms, now_ms()), wide=True),
        Column("CREATED BY", lambda t: t.created_by or "-", wide=True),
    ],
)


def _format_state(record: IdentityRecord, valid: str) -> str:
    if record.revoked_at_ms:
        return "revoked"
    return "expired" if 0 < (record.expires_at_ms or record.access_ends_at_ms) <= now_ms() else valid


IDENTITIES: Listing[EnrolledIdentity] = Listing(
    kind="identity",
    name=lambda i: f"{i.kind}/{i.record.name}",
    plain=to_plain,
    columns=[
        Column("KIND", lambda i: i.kind),
        Column("NAME", lambda i: i.record.name),
        Column("ROLE", lambda i: _format_role(i.record.role)),
        Column("STATE", lambda i: _format_state(i.record, "enrolled")),
        Column("NAMESPACES", lambda i: ",".join(i.record.namespaces) or "-"),
        Column("AGE", lambda i: format_age(i.record.enrolled_at_ms, now_ms())),
        Column("ENROLLED BY", lambda i: i.record.enrolled_by or "-"),
        Column("REASON", lambda i: i.record.revoked_reason or "-", wide=True),
        Column("KEYS", lambda i: ",".join(key[:16] for key in i.record.key_hashes) or "-", wide=True),
    ],
)


def _format_user_state(user: User) -> str:
    return "expired" if user.state == ACTIVE and 0 < user.access_ends_at_ms <= now_ms() else user.state


def _format_invitations(user: User) -> str:
    return format_remaining(max(token.expires_at_ms for token in user.invitations)) if user.invitations else "-"


USERS: Listing[User] = Listing(
    kind="user",
    name=lambda user: user.name,
    plain=lambda user: {
        "name": user.name,
        "state": _format_user_state(user),
        "role": _format_role(user.role),
        "namespaces": list(user.namespaces),
        "accessEndsAtMs": user.access_ends_at_ms,
        "invitations": [to_plain(token) for token in user.invitations],
    },
    columns=[
        Column("NAME", lambda user: user.name),
        Column("ROLE", lambda user: _format_role(user.role)),
        Column("NAMESPACES", lambda user: ",".join(user.namespaces) or "(all)"),
        Column("STATE", _format_user_state),
        Column("EXPIRES IN", lambda user: format_remaining(user.access_ends_at_ms) if user.access_ends_at_ms else "-"),
        Column("INVITATION EXPIRES IN", _format_invitations),
    ],
)


def describe_user_removal(user: User) -> str:
    tokens = "".join(f", and revoke token {token.id} for {', '.join(token.names)}" for token in user.invitations)
    return f"Remove {user.name} ({_format_role(user.role)}, {user.state}){tokens}."


def _format_last_use(record: IdentityRecord) -> str:
    return f"{format_age(record.last_used_at_ms, now_ms())} ago" if record.last_used_at_ms else "never"


CI_CREDENTIALS: Listing[IdentityRecord] = Listing(
    kind="credential",
    name=lambda c: c.name,
    plain=lambda c: {**to_plain(c), "state": _format_state(c, "valid")},
    columns=[
        Column("NAME", lambda c: c.name),
        Column("ROLE", lambda c: _format_role(c.role)),
        Column("STATE", lambda c: _format_state(c, "valid")),
        Column("NAMESPACES", lambda c: ",".join(c.namespaces)),
        Column("EXPIRES IN", lambda c: "-" if c.revoked_at_ms else format_remaining(c.expires_at_ms)),
        Column("LAST USED", _format_last_use),
        Column("CREATED BY", lambda c: c.enrolled_by or "-"),
        Column("AGE", lambda c: format_age(c.enrolled_at_ms, now_ms()), wide=True),
        Column("REASON", lambda c: c.revoked_reason or "-", wide=True),
    ],
)


def _format_next_phase(authority: Authority) -> str:
    return format_remaining(authority.next_phase_at_ms) if authority.next_phase_at_ms else "-"


AUTHORITIES: Listing[Authority] = Listing(
    kind="ca",
    name=lambda a: a.id,
    plain=to_plain,
    columns=[
        Column("ID", lambda a: a.id),
        Column("PURPOSE", lambda a: format_enum(AuthorityPurpose.DESCRIPTOR, a.purpose).lower().replace("_", "-")),
        Column("PHASE", lambda a: format_enum(AuthorityPhase.DESCRIPTOR, a.phase).lower()),
        Column("NEXT PHASE", _format_next_phase),
        Column("CERT LIFETIME", lambda a: format_duration(a.leaf_lifetime_s)),
        Column("EXPIRES IN", lambda a: format_remaining(a.not_after_ms)),
        Column("PIN", lambda a: a.pin[:16]),
        Column("FULL PIN", lambda a: a.pin, wide=True),
    ],
)


AUDIT_EVENTS: Listing[EventRecord] = Listing(
    kind="event",
    name=lambda event: event.id,
    plain=to_plain,
    columns=[
        Column("TIME", lambda event: format_backup_time(event.at_ms)),
        Column("ACTOR", lambda event: event.actor or "-"),
        Column("KIND", lambda event: event.kind),
        Column("SUBJECT", lambda event: event.subject),
        Column("MESSAGE", lambda event: event.message),
        Column("ID", lambda event: event.id, wide=True),
    ],
)
