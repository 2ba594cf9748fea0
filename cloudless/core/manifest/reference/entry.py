"""One line of the manifest's reference."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Entry:
    """One field below `spec`. `form` says what may be written; `default` is given for fields of list items only."""

    path: str
    form: str
    meaning: str
    default: str = ""


DURATION = "duration"
