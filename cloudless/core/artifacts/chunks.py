"""Cut what is sent of an artifact into messages: many small files share one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cloudless.core.artifacts.encoding import CHUNK_BYTES


def rechunk(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the same bytes in chunks of `CHUNK_BYTES`; the last may be shorter, and none is empty."""
    held = bytearray()
    for piece in pieces:
        held += piece
        while len(held) >= CHUNK_BYTES:
            yield bytes(held[:CHUNK_BYTES])
            del held[:CHUNK_BYTES]
    if held:
        yield bytes(held)
