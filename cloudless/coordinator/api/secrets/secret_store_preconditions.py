"""Check that the cluster is ready to store secrets, registry logins, certificates and configuration files. The cluster
needs a sufficient feature level and an encryption key.
"""

from __future__ import annotations

from cloudless.core.state import View
from cloudless.core.state.cluster_view import require_level
from cloudless.errors import Conflict


def require_encryption(view: View, feature: str, level: str) -> None:
    """Raise Conflict if the cluster has no encryption key or has not reached the required feature level."""
    require_level(view, feature, level)
    if not view.authorities:
        raise Conflict(
            f"{feature} require TLS: without TLS, the cluster has no key to encrypt stored data",
            hint="set CLOUDLESS_TLS_ENABLED=true on all coordinators and agents; see docs/reference/security.md",
        )
