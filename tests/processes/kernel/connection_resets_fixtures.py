"""The setup that `test_connection_resets` shares with other test modules."""

from __future__ import annotations

DROP_ALL = "nft 'add table ip dead; add chain ip dead deaf { type filter hook input priority 0; policy drop; }'"
