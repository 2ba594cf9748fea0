"""Records for the sessions and the single sign-on of the published console."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.secret import SecretVersion
from cloudless.core.model.unknown_fields import Record


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleSession(Record):
    """A browser session, or an unused one-time link if `pending` is true. See `core.identity.sessions`.

    `created_by` is the user who created the link. If that user had a session, `parent_id` is its ID and `limit_ms` is
    its expiry. `account_id` and `provider_uid` are set only for single sign-on.
    """

    id: str
    token_hash: str
    user: str
    user_enrolled_at_ms: int = 0
    published_at_ms: int = 0
    created_at_ms: int = 0
    expires_at_ms: int = 0
    pending: bool = False
    created_by: str = ""
    parent_id: str = ""
    limit_ms: int = 0
    account_id: str = ""
    provider_uid: str = ""
    address: str = ""
    user_agent: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class OidcProvider(Record):
    """The OIDC settings. `uid` changes with the issuer. `secret` is None for a public client."""

    uid: str
    issuer: str
    client_id: str
    secret: SecretVersion | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class OidcAccount(Record):
    """An account at an OIDC provider. `id` is a hash of the issuer and subject. `user` is empty without a role."""

    id: str
    issuer: str
    subject: str
    display_name: str = ""
    email: str = ""
    email_verified: bool = False
    created_at_ms: int = 0
    user: str = ""
    user_enrolled_at_ms: int = 0
