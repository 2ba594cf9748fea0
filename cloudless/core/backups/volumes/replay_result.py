"""The result of replaying a write-ahead log, which an agent reports to the coordinator."""

from __future__ import annotations

from typing import NamedTuple

REPLAY_ERROR = "cannot use the archived log"
"""Restores and the attempts of a verification store no reason code, so these words are part of their stored format."""


class ReplayResult(NamedTuple):
    """`until_ms` is the time of the last replayed commit, or 0."""

    until_ms: int = 0
    error: str = ""
