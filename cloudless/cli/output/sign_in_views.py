"""Define the table and JSON output for console sessions and OIDC accounts."""

from __future__ import annotations

from cloudless.cli.options.durations import format_age
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.identity_views import format_remaining
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.serialization import to_plain
from cloudless.rpc.v1.objects_pb2 import OidcAccount
from cloudless.rpc.v1.sign_in_pb2 import ConsoleSessionInfo

SESSIONS: Listing[ConsoleSessionInfo] = Listing(
    kind="session",
    name=lambda session: session.id,
    plain=to_plain,
    columns=[
        Column("ID", lambda session: session.id),
        Column("USER", lambda session: session.user),
        Column("METHOD", lambda session: "unused link" if session.pending else session.method),
        Column("ADDRESS", lambda session: session.address or "-"),
        Column("AGE", lambda session: format_age(session.created_at_ms, now_ms())),
        Column("EXPIRES IN", lambda session: format_remaining(session.expires_at_ms)),
        Column("CREATED BY", lambda session: session.created_by or "-", wide=True),
        Column("BROWSER", lambda session: session.user_agent or "-", wide=True),
    ],
)


def _format_email(account: OidcAccount) -> str:
    if not account.email:
        return "-"
    return account.email if account.email_verified else f"(unverified) {account.email}"


ACCOUNTS: Listing[OidcAccount] = Listing(
    kind="account",
    name=lambda account: account.id,
    plain=to_plain,
    columns=[
        Column("ID", lambda account: account.id),
        Column("USER", lambda account: account.user or "(no role)"),
        Column("NAME", lambda account: account.display_name or "-"),
        Column("EMAIL", _format_email),
        Column("AGE", lambda account: format_age(account.created_at_ms, now_ms())),
        Column("ISSUER", lambda account: account.issuer, wide=True),
        Column("SUBJECT", lambda account: account.subject, wide=True),
    ],
)
