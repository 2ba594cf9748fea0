"""Numbers that only one process of this machine has at a time: ports, networks. They are free again when it ends.

Each number is a byte of one file, and who locks it has it.
"""

from __future__ import annotations

import contextlib
import fcntl
import functools
import os
import tempfile
from collections.abc import Iterable
from pathlib import Path

_mine: set[int] = set()


def claim(number: int) -> bool:
    """Return whether the number is this process's from now on, and was nobody's before."""
    if number in _mine:
        return False
    try:
        fcntl.lockf(_file(), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, number)
    except OSError:
        return False
    _mine.add(number)
    return True


def claim_all(numbers: Iterable[int]) -> bool:
    """Claim all of the numbers or none of them, so that failed attempts do not use up the range."""
    claimed = []
    for number in numbers:
        if not claim(number):
            for taken in claimed:
                fcntl.lockf(_file(), fcntl.LOCK_UN, 1, taken)
                _mine.remove(taken)
            return False
        claimed.append(number)
    return True


@functools.cache
def _file() -> int:
    """Open the file once: closing any other descriptor of it would give all numbers back."""
    path = Path(tempfile.gettempdir()) / "cloudless-tests-claims"
    # All users share the empty file. It appears with its final mode, because another user may open it at any time.
    with tempfile.NamedTemporaryFile() as new, contextlib.suppress(FileExistsError):
        os.fchmod(new.fileno(), 0o666)
        os.link(new.name, path)
    return os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
