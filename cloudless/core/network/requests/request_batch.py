"""The unit in which the lines of the proxy's log are handed to the archive."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from cloudless.core.network.requests.logged_request import LoggedRequest


class LogPosition(NamedTuple):
    """A line of the proxy's log. If no line has the ID, reading continues with the lines after `time_ms`."""

    time_ms: int
    id: str = ""


class LostLines(NamedTuple):
    """A period in which requests of any route may be missing."""

    since_ms: int
    until_ms: int


@dataclass(slots=True)
class RequestBatch:
    """`position` is the last line that was read. `dropped` counts the requests above the rate limit by owner.

    `log_bytes` is the size of the lines, including those that are not kept. `should_save` is true after a change of the
    routes or tasks, because a restarted agent could no longer interpret the earlier lines.
    """

    position: LogPosition = field(default_factory=lambda: LogPosition(0))
    requests: list[LoggedRequest] = field(default_factory=list)
    dropped: Counter[str] = field(default_factory=Counter)
    lost: list[LostLines] = field(default_factory=list)
    log_bytes: int = 0
    should_save: bool = False

    @property
    def is_empty(self) -> bool:
        return not (self.requests or self.dropped or self.lost or self.log_bytes or self.should_save)
