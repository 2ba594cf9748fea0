"""Format lists of names for messages."""

from __future__ import annotations

from collections.abc import Sequence

LISTED_NAMES_MAX = 3


def format_name_list(names: Sequence[str]) -> str:
    """Format a list of names for display, abbreviating a long list. The number of omitted names is appended."""
    more = f" and {len(names) - LISTED_NAMES_MAX} more" if len(names) > LISTED_NAMES_MAX else ""
    return ", ".join(names[:LISTED_NAMES_MAX]) + more
