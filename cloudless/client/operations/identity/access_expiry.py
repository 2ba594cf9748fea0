"""Refuse to request expiring access from a cluster that would grant it without an end."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cloudless.client.operations.feature_level import has_feature_level
from cloudless.core.feature_gates import SAFE_DEFAULTS
from cloudless.errors import Conflict

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client


def require_expiry_support(client: Client, access_s: int | None) -> None:
    if access_s and not has_feature_level(client, SAFE_DEFAULTS):
        raise Conflict(
            f"users with expiring access require feature level {SAFE_DEFAULTS}",
            hint="upgrade the cluster, and run `cloudless cluster upgrade --finish`",
        )
