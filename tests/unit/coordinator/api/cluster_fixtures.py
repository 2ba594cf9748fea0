"""The setup that `test_cluster` shares with other test modules."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

VOTERS = {"c1", "c2", "c3"}
MEMBERS: Any = SimpleNamespace(voters=lambda: VOTERS, role_of=lambda id: "voter", status=None)
PEERS: Any = SimpleNamespace(linked=VOTERS.__contains__)
QUOTA: Any = SimpleNamespace(quota_bytes=1, hours_left=None, shortage="")
