"""Count the files in a tar archive as the archive is being streamed. The node validates the archive; this module only
counts.
"""

from __future__ import annotations

import re
import tarfile
from collections.abc import Callable

_BLOCK = tarfile.BLOCKSIZE
_PAX_BYTES_MAX = 64 << 10
_PAX_SIZE = re.compile(rb"^\d+ (size|GNU\.sparse\.realsize|GNU\.sparse\.size)=(\d{1,20})$", re.MULTILINE)
_WITHOUT_CONTENT = (tarfile.LNKTYPE, tarfile.SYMTYPE, tarfile.FIFOTYPE)

# Offsets of the fields in a header block. The fields for sparse files are GNU extensions.
_SIZE, _TYPE = slice(124, 136), slice(156, 157)
_SPARSE_CONTINUES, _SPARSE_SIZE = 482, slice(483, 495)
_SPARSE_MAP_CONTINUES = 504


class ArchiveCounter:
    """Count the files and bytes in a streamed tar archive.

    `files` counts all entries except directories and devices. `size_bytes` includes the holes of sparse files.
    """

    def __init__(self) -> None:
        self.files = 0
        self.size_bytes = 0
        self._pax_sizes: dict[bytes, int] = {}
        self._pending = bytearray()
        self._skip_bytes = 0
        self._sparse_bytes = 0
        self._wanted_bytes = _BLOCK
        self._parse: Callable[[bytes], None] = self._parse_header

    def feed(self, chunk: bytes) -> None:
        """Count the files in the next chunk of the tar stream."""
        position = 0
        while True:
            skipped = min(self._skip_bytes, len(chunk) - position)
            self._skip_bytes -= skipped
            position += skipped
            part = chunk[position : position + self._wanted_bytes - len(self._pending)]
            position += len(part)
            self._pending += part
            if len(self._pending) < self._wanted_bytes:
                return
            data, parse = bytes(self._pending), self._parse
            self._pending.clear()
            self._parse, self._wanted_bytes = self._parse_header, _BLOCK
            parse(data)

    def _parse_header(self, header: bytes) -> None:
        kind, size = header[_TYPE], _parse_number(header[_SIZE])
        if kind == tarfile.XHDTYPE and 0 < size <= _PAX_BYTES_MAX:
            self._parse, self._wanted_bytes = self._parse_pax, _round_up(size)
        elif kind in (tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK):
            self._skip_bytes = _round_up(size)
        elif header[0]:  # the archive ends with blocks of zeros
            pax_sizes, self._pax_sizes = self._pax_sizes, {}
            self._count_member(header, pax_sizes.pop(b"size", size), next(iter(pax_sizes.values()), None))

    def _count_member(self, header: bytes, stored_bytes: int, sparse_size: int | None) -> None:
        kind = header[_TYPE]
        if kind in _WITHOUT_CONTENT:
            self.files += 1
        elif kind in tarfile.REGULAR_TYPES:
            if kind == tarfile.GNUTYPE_SPARSE:
                sparse_size = _parse_number(header[_SPARSE_SIZE])
            self.files += 1
            self.size_bytes += stored_bytes if sparse_size is None else sparse_size
            if kind == tarfile.GNUTYPE_SPARSE and header[_SPARSE_CONTINUES]:
                self._parse, self._sparse_bytes = self._parse_sparse_map, stored_bytes
            else:
                self._skip_bytes = _round_up(stored_bytes)

    def _parse_pax(self, records: bytes) -> None:
        self._pax_sizes = {key: int(value) for key, value in _PAX_SIZE.findall(records)}

    def _parse_sparse_map(self, block: bytes) -> None:
        if block[_SPARSE_MAP_CONTINUES]:
            self._parse = self._parse_sparse_map
        else:
            self._skip_bytes = _round_up(self._sparse_bytes)


def _parse_number(field: bytes) -> int:
    """Parse an octal or base-256 number from a tar header. Return 0 if the number is malformed."""
    if field[0] == 0x80:
        return int.from_bytes(field[1:])
    digits = re.match(rb" *([0-7]+)", field)
    return int(digits[1], 8) if digits else 0


def _round_up(size: int) -> int:
    return -(-size // _BLOCK) * _BLOCK
