"""Count an error in a step of a row as a missed goal, so that it does not stop the other rows."""

from __future__ import annotations

import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def recording_errors(step: str, directory: Path, missed_goals: list[str]) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        (directory / f"{step}-error.log").write_text(traceback.format_exc())
        missed_goals.append(f"The {step} failed with {type(error).__name__}; see {step}-error.log.")
