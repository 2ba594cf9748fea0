"""Check that the cluster can encrypt secrets, registry logins and certificates."""

from __future__ import annotations

from cloudless.core.state import View
from cloudless.errors import Conflict


def require_encryption(view: View, feature: str) -> None:
    """Raise Conflict if the cluster has no encryption key."""
    if not view.authorities:
        raise Conflict(
            f"{feature} require TLS: without TLS, the cluster has no key to encrypt stored data",
            hint="set CLOUDLESS_TLS_ENABLED=true on all coordinators and agents; see docs/guides/security.md",
        )
