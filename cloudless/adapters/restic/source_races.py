"""Distinguish files that vanished during a backup from files that restic could not read. Both cause exit code 3."""

from __future__ import annotations

import json
import re

INCOMPLETE_EXIT_CODE = 3
# The pattern is anchored, because the rest of the message contains a file name.
_RACE = re.compile(
    r"(: (no such file or directory|not a directory|too many levels of symbolic links)"
    r"| changed type, refusing to archive)\Z"
)


class SourceRaces:
    """Classifies the errors that `restic backup --json` reports for individual files."""

    def __init__(self) -> None:
        self._has_races = self._has_failures = False

    def consume(self, line: str) -> bool:
        """Return whether a line of stderr only reports a file that was removed or replaced."""
        try:
            document = json.loads(line)
        except ValueError:
            return False
        match document:
            case {"message_type": "error", "error": {"message": str(message)}} if _is_race(message):
                self._has_races = True
                return True
            case {"message_type": "error"}:
                self._has_failures = True
        return False

    def explains(self, exit_code: int) -> bool:
        return exit_code == INCOMPLETE_EXIT_CODE and self._has_races and not self._has_failures


def _is_race(message: str) -> bool:
    """If `readlink` fails, restic saves a symlink without a target, and the snapshot cannot be restored."""
    return bool(_RACE.search(message)) and ": readlink " not in message
