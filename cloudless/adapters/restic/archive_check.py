"""Check that a tar archive from `restic dump` is complete.

If restic cannot read a subdirectory, it omits all remaining files, ends the archive properly and exits with code 0.
"""

from __future__ import annotations

from collections.abc import Sequence

_BLOCK_BYTES = 512
_SIZE_FIELD = slice(124, 135)
_TYPE_OFFSET = 156
_EXTENDED_HEADER_TYPES = b"xLK"


class ArchiveCheck:
    """Counts the members of an archive, given the expected size of each."""

    def __init__(self, member_sizes: Sequence[int]) -> None:
        self._member_sizes = member_sizes
        self._member_count = 0
        self._skip_bytes = 0
        self._partial_header = b""

    @property
    def has_all_members(self) -> bool:
        return self._member_count == len(self._member_sizes)

    def feed(self, chunk: bytes) -> None:
        data, position = self._partial_header + chunk, self._skip_bytes
        while position + _BLOCK_BYTES <= len(data):
            size = self._read_header(data[position : position + _BLOCK_BYTES])
            position += _BLOCK_BYTES + size + -size % _BLOCK_BYTES
        self._partial_header, self._skip_bytes = data[position:], max(0, position - len(data))

    def _read_header(self, header: bytes) -> int:
        """Return the size of the data that follows a header."""
        if not any(header) or self.has_all_members:
            return 0
        if header[_TYPE_OFFSET] in _EXTENDED_HEADER_TYPES:
            return int(header[_SIZE_FIELD], 8)
        self._member_count += 1
        return self._member_sizes[self._member_count - 1]
