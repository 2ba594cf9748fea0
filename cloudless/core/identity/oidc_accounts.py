"""Map the accounts of an OIDC provider to users.

An account is identified only by its issuer and subject. Its name and email address are shown to admins, but never
select a user. Anyone with an account at the provider can request access, so the number of waiting accounts is bounded.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.identity.session_lifecycle import CLEANUP_BATCH_SIZE
from cloudless.core.identity.session_revocation import Revocation, plan_revocation
from cloudless.core.identity.sessions import find_user, list_sessions
from cloudless.core.model import IdentityRecord, OidcAccount
from cloudless.core.plan import Change, PutRecord, merge_changes
from cloudless.core.state.cluster_view import View, find_record, record_unchanged
from cloudless.errors import Conflict, NotFound

WAITING_ACCOUNTS_MAX = 100
LABEL_LENGTH_MAX = 200


def sanitize_label(value: object) -> str:
    """Return a bounded, printable version of a text that a browser or a provider has sent."""
    return "".join(filter(str.isprintable, value[:LABEL_LENGTH_MAX])) if isinstance(value, str) else ""


def build_account(view: View, issuer: str, claims: Mapping[str, object], now_ms: int) -> OidcAccount:
    """Return the new or updated account for the verified claims of an ID token."""
    subject = str(claims["sub"])
    account_id = hashlib.sha256(json.dumps([issuer, subject]).encode()).hexdigest()[:32]
    account = find_account(view, account_id)
    return replace(
        account or OidcAccount(id=account_id, issuer=issuer, subject=subject, created_at_ms=now_ms),
        display_name=sanitize_label(claims.get("name") or claims.get("preferred_username")),
        email=sanitize_label(claims.get("email")),
        email_verified=claims.get("email_verified") is True,
    )


def find_account(view: View, account_id: str) -> OidcAccount | None:
    """Return an account. Its `user` is empty if that user was revoked or enrolled again after the role was granted."""
    if (account := find_record(view, OidcAccount, account_id)) is None:
        return None
    user = find_user(view, account.user)
    if user is None or user.enrolled_at_ms != account.user_enrolled_at_ms:
        return replace(account, user="", user_enrolled_at_ms=0)
    return account


def get_account(view: View, account_id: str) -> OidcAccount:
    account = find_account(view, account_id)
    if account is None:
        raise NotFound(
            f"OIDC account {account_id[:70]!r} does not exist", hint="an account is listed after its first sign-in"
        )
    return account


def list_accounts(view: View) -> list[OidcAccount]:
    """Return all accounts, oldest first."""
    accounts = (get_account(view, parts[0]) for parts in view.entries_of(OidcAccount))
    return sorted(accounts, key=lambda account: (account.created_at_ms, account.id))


def plan_account(view: View, account: OidcAccount) -> Change:
    """Plan to store an account. If too many accounts are waiting for a role, the oldest are deleted."""
    waiting = [other.id for other in list_accounts(view) if not other.user and other.id != account.id]
    evicted = [] if account.user else waiting[: 1 - WAITING_ACCOUNTS_MAX][:CLEANUP_BATCH_SIZE]
    return Change(
        puts=(PutRecord(keys.oidc_account(account.id), account),),
        deletes=tuple(map(keys.oidc_account, evicted)),
        preconditions=tuple(
            record_unchanged(view, keys.oidc_account(account_id)) for account_id in (account.id, *evicted)
        ),
        reason=f"store OIDC account {account.id}",
    )


def plan_account_assignment(view: View, account_id: str, user: IdentityRecord) -> Change:
    account = get_account(view, account_id)
    if account.user not in ("", user.name):
        raise Conflict(
            f"OIDC account {account.id} already belongs to user {account.user}",
            hint="change the role of that user, or delete the account first",
        )
    return plan_account(view, replace(account, user=user.name, user_enrolled_at_ms=user.enrolled_at_ms))


def plan_account_deletion(view: View, account: OidcAccount, now_ms: int) -> Revocation:
    deletion = Change(
        deletes=(keys.oidc_account(account.id),),
        preconditions=(record_unchanged(view, keys.oidc_account(account.id)),),
        reason=f"delete OIDC account {account.id}",
    )
    sessions = [session for session in list_sessions(view) if session.account_id == account.id]
    revocation = plan_revocation(view, sessions, now_ms)
    return replace(revocation, change=merge_changes(deletion, revocation.change))
