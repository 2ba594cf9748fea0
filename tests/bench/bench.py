"""What every section is given: how long and how often to measure, what of it, and where to say what goes on."""

from __future__ import annotations

import sys
import time
from dataclasses import dataclass, field
from typing import Any


class Lacking(Exception):
    """This machine lacks what a section needs; the message says what."""


@dataclass(frozen=True, slots=True)
class Bench:
    """Settings of a run.

    `rounds`: how often a measurement is repeated. `slice_s`: the duration of one round of load.
    `scale`: a factor for the sizes and counts that cost time. It is 1 in a full run.
    `only`: measure only the steps whose names contain one of these words.
    `verbose`: print the output of the measured commands.
    `keep`: the section `remote` leaves its hosts running.
    `tool_versions`: a section adds the versions of other programs that it measures, and they are stored with it.
    """

    rounds: int = 5
    slice_s: float = 1.0
    scale: float = 1.0
    only: tuple[str, ...] = ()
    verbose: bool = False
    keep: bool = False
    tool_versions: dict[str, str] = field(default_factory=dict)
    started_s: float = field(default_factory=time.monotonic)

    def size(self, full: int) -> int:
        """Return `full` scaled, at least 1."""
        return max(1, round(full * self.scale))

    def wants(self, name: str) -> bool:
        """Return whether this part was asked for."""
        return not self.only or any(word in name for word in self.only)

    def say(self, text: str) -> None:
        """Tell what was just found: on a terminal in a line that the next one replaces."""
        line = f"  {time.monotonic() - self.started_s:6.1f} s  {text}"
        terminal = sys.stderr.isatty()
        print(f"\r\x1b[K{line}" if terminal else line, end="" if terminal else "\n", file=sys.stderr, flush=True)


QUICK: dict[str, Any] = {"rounds": 2, "slice_s": 0.4, "scale": 0.2}
