"""Report the failure of `btrfs send` or `btrfs receive` to the leader."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from cloudless.adapters.btrfs.streams import StreamError
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import TemporaryError


@contextmanager
def convert_stream_errors(*, incremental: bool) -> Iterator[None]:
    """Mark the failure of an incremental stream, so that the leader falls back to a full copy."""
    try:
        yield
    except StreamError as error:
        summary = "the incremental transfer failed" if incremental else "the snapshot transfer failed"
        raise TemporaryError(
            f"{summary}: {error}", hint="existing copies are unchanged; check the kernel logs of both nodes"
        ).with_reason(ReasonCode.INCREMENT_FAILED if incremental else "") from error
