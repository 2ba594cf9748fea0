"""The setup that `test_tracing` shares with other test modules."""

from __future__ import annotations

ELSEWHERE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
NOT_RECORDED = ELSEWHERE[:-1] + "0"
