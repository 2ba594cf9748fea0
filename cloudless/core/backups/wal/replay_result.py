"""The result of replaying a log onto a standby, which an agent reports to the coordinator."""

from __future__ import annotations

from typing import NamedTuple


class ReplayResult(NamedTuple):
    """`until_ms` is the time of the last replayed commit, or 0."""

    until_ms: int = 0
    error: str = ""
