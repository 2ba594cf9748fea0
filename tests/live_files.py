"""List the files of a running cluster, which deletes directories at any time."""

from contextlib import suppress
from pathlib import Path


def glob_live(root: Path, pattern: str) -> list[Path]:
    """Return the matches of `Path.glob`, and repeat the scan if it fails because a directory has disappeared."""
    while True:
        with suppress(FileNotFoundError):
            return list(root.glob(pattern))
