"""Decide when the access of a user ends. A change that names no duration never extends the access."""

from __future__ import annotations

from cloudless.core import feature_gates
from cloudless.core.identity.authorization import RESTRICTABLE_ROLES, has_expired
from cloudless.core.identity.sessions import find_user
from cloudless.core.model import IdentityRecord, Role
from cloudless.core.state.cluster_view import View, require_level
from cloudless.errors import Denied, FieldViolation, InvalidSpec

ACCESS_MAX_S = 3650 * 86_400


def compute_access_end_ms(view: View, name: str, role: Role, access_s: int | None, now_ms: int) -> int:
    """Return the end of the access that lasts `access_s`, or 0 if it has no end. None keeps the user's current end.

    An admin's access has no end, because an admin could extend it.
    """
    if access_s is None:
        return _find_current_end_ms(view, name, now_ms) if role in RESTRICTABLE_ROLES else 0
    if access_s == 0:
        return 0
    if not 0 < access_s <= ACCESS_MAX_S:
        raise InvalidSpec([FieldViolation("access_s", "must be between 1 second and 3650 days")])
    if role not in RESTRICTABLE_ROLES:
        raise InvalidSpec([FieldViolation("role", "only the access of a viewer or operator can expire")])
    require_level(view, "users with expiring access", feature_gates.SAFE_DEFAULTS)
    return now_ms + access_s * 1000


def _find_current_end_ms(view: View, name: str, now_ms: int) -> int:
    """Return the end for an existing user, or else the end in the newest unused invitation, even if it has lapsed."""
    if (user := find_user(view, name)) is not None:
        require_unexpired(user, now_ms)
        return user.access_ends_at_ms
    tokens = (entry.record for _, entry in sorted(view.tokens.items()))
    invitations = [token for token in tokens if name in token.names and token.uses_left and not token.revoked_at_ms]
    newest = max(invitations, key=lambda token: token.created_at_ms, default=None)
    ends_at_ms = newest.access_ends_at_ms if newest else 0
    if 0 < ends_at_ms <= now_ms:
        raise Denied(
            f"the access in the previous invitation of {name} has expired",
            hint="specify a new duration with `--expires`, or `--expires never`",
        )
    return ends_at_ms


def require_unexpired(user: IdentityRecord, now_ms: int) -> None:
    if has_expired(user, now_ms):
        raise Denied(f"the access of user {user.name} has expired", hint="an admin must first give it a new duration")
