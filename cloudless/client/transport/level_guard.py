"""Refuse to change a cluster that is below the oldest supported feature level, because it would ignore newer fields.

Reads are never refused, so that `status`, `doctor` and `upgrade` can explain the situation. The level comes from
earlier responses. Only a client that has not seen it before its first change sends an additional request.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from cloudless.client.transport.rpc_method import Method
from cloudless.core.versions import UPGRADE_ROUTE, describe_unsupported_level, is_unsupported
from cloudless.errors import Denied, MethodNotAllowed, Unauthenticated, VersionRefused

_SIGN_IN_METHODS = frozenset({"IdentityService/Enrol", "IdentityService/Renew"})
"""The writes that a caller needs before it can read the status."""
_CHANGES_WITHOUT_REQUEST_ID = frozenset(
    {
        "ArtifactService/PushArtifact",
        "ArtifactService/StageImage",
        "BackupService/PruneBackups",
        "TaskService/CopyTaskFiles",
        "TaskService/SetTaskStopTimeout",
    }
)


def require_supported_level(level: str) -> None:
    if is_unsupported(level):
        raise VersionRefused(describe_unsupported_level(level), hint=UPGRADE_ROUTE)


class LevelGuard:
    """Tracks the feature level for one client. `fetch_status` makes a call whose response is passed to `observe`."""

    def __init__(self, fetch_status: Callable[[], object]) -> None:
        self._fetch_status = fetch_status
        self._level = ""

    def observe(self, response: Any) -> None:
        if response.DESCRIPTOR.name == "GetStatusResponse":
            self._level = response.feature_level
        elif "header" in response.DESCRIPTOR.fields_by_name:
            self._level = response.header.feature_level or self._level

    def check(self, method: Method[Any, Any]) -> None:
        """Raise VersionRefused if `method` would change a cluster that is too old."""
        is_change = method.has_side_effects or method.name in _CHANGES_WITHOUT_REQUEST_ID
        if not is_change or method.name in _SIGN_IN_METHODS:
            return
        if not self._level or is_unsupported(self._level):  # The cluster may have been upgraded since.
            with suppress(Denied, Unauthenticated, MethodNotAllowed):  # The call itself reports the better error.
                self._fetch_status()
        require_supported_level(self._level)
