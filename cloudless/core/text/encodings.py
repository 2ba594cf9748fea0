"""Decode text files in UTF-8 or UTF-16, with or without a byte order mark."""

from __future__ import annotations

import codecs

_MARKS = {codecs.BOM_UTF8: "utf-8-sig", codecs.BOM_UTF16_LE: "utf-16", codecs.BOM_UTF16_BE: "utf-16"}


def find_encoding(raw: bytes) -> str:
    """Detect the encoding of `raw` from its byte order mark.

    Without a byte order mark, the encoding is UTF-16 if every other byte is zero, and UTF-8 otherwise.
    """
    for mark, name in _MARKS.items():
        if raw.startswith(mark):
            return name
    head = raw[:64]
    if len(head) > 1 and len(raw) % 2 == 0:
        if not any(head[1::2]) and all(head[::2]):
            return "utf-16-le"
        if not any(head[::2]) and all(head[1::2]):
            return "utf-16-be"
    return "utf-8"


class InvalidTextError(ValueError):
    def __init__(self, line: int, offset: int) -> None:
        super().__init__(f"is not UTF-8 text (line {line}, byte {offset}); save it as UTF-8")
        self.line = line


def decode_text(raw: bytes) -> str:
    """Decode `raw` and remove its byte order mark.

    Raises ValueError for invalid data. The message suggests a fix and, for UTF-8, includes the line number.
    """
    encoding = find_encoding(raw)
    try:
        return raw.decode(encoding)
    except UnicodeDecodeError as error:
        if encoding != "utf-8":
            raise ValueError("contains truncated or invalid UTF-16; save it as UTF-8") from error
        line = raw.count(b"\n", 0, error.start) + 1
        raise InvalidTextError(line, error.start) from error


def decode_key_file(raw: bytes) -> str:
    """Decode a file with keys or certificates. Raises ValueError.

    Line endings are normalized and lines are stripped, because OpenSSH rejects a key that an editor has reformatted.
    """
    return "".join(f"{line.strip()}\n" for line in decode_text(raw).strip().splitlines())
