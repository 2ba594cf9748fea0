"""Decompress HTTP request bodies and enforce a limit on their decompressed size.

aiohttp's built-in decompression also runs for rejected requests. It then reads and discards the rest of the body for up
to ten seconds without yielding, which would prevent the event loop from renewing the lease.
"""

from __future__ import annotations

import zlib

from cloudless.errors import FieldViolation, InvalidSpec, TooLarge

_GZIP_OR_ZLIB = zlib.MAX_WBITS | 32
_RAW_DEFLATE = -zlib.MAX_WBITS
_UNSUPPORTED_ENCODINGS = ("br", "zstd")


def decompress_body(body: bytes, encoding: str, length_max: int) -> bytes:
    """Decompress a request body according to its `Content-Encoding`. Raises InvalidSpec or TooLarge."""
    encoding = encoding.strip().lower()
    if encoding in _UNSUPPORTED_ENCODINGS:
        raise InvalidSpec(
            [FieldViolation("Content-Encoding", f"the encoding {encoding} is not supported; use gzip or deflate")]
        )
    if encoding not in ("gzip", "deflate") or not body:
        return body
    # Some clients send raw deflate data without the zlib header that the standard requires.
    decompressor = zlib.decompressobj(_RAW_DEFLATE if encoding == "deflate" and body[0] & 0xF != 8 else _GZIP_OR_ZLIB)
    try:
        decompressed = decompressor.decompress(body, length_max + 1)
    except zlib.error as error:
        raise InvalidSpec(
            [
                FieldViolation(
                    "body",
                    f"cannot decompress the request body: invalid {encoding} data; check the Content-Encoding header",
                )
            ]
        ) from error
    if len(decompressed) > length_max:
        raise TooLarge(f"the request body is larger than {length_max >> 20} MiB after decompression")
    if not decompressor.eof:
        raise InvalidSpec(
            [FieldViolation("body", f"the request body is truncated: the {encoding} stream is incomplete")]
        )
    return decompressed
