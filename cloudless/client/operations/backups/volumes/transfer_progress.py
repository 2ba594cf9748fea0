"""Report the progress of a transfer that runs in the cluster."""

from __future__ import annotations

from cloudless.client.progress import ProgressEvent, ProgressKind, get_handler
from cloudless.core.text.quantities import format_size


def report_transfer(action: str, done_bytes: int, total_bytes: int) -> str:
    """Update the progress bar of the current step, and return its text. `total_bytes` is 0 if it is unknown."""
    text = f"{action}: {format_size(done_bytes)} of {format_size(total_bytes)}" if total_bytes else action
    if (handler := get_handler()) is not None:
        detail = f"{action}: {format_size(done_bytes)}" if done_bytes and not total_bytes else text
        fraction = min(1.0, done_bytes / total_bytes) if total_bytes else None
        handler(ProgressEvent(ProgressKind.STEP_UPDATED, detail, fraction))
    return text
