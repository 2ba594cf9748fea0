"""Decode text files, which are UTF-8, and key files, which may also be UTF-16.

A key that was saved with a redirection in Windows PowerShell is in UTF-16, and may be the only way to open a backup.
"""

from __future__ import annotations

import codecs

_MARKS = {codecs.BOM_UTF8: "utf-8-sig", codecs.BOM_UTF16_LE: "utf-16", codecs.BOM_UTF16_BE: "utf-16"}


class InvalidTextError(ValueError):
    """The message continues a sentence that starts with the name of the file."""

    def __init__(self, error: UnicodeDecodeError) -> None:
        self.line = error.object.count(b"\n", 0, error.start) + 1
        super().__init__(f"is not UTF-8 text (line {self.line}, byte {error.start}); save it as UTF-8")


def decode_text(raw: bytes, encoding: str = "utf-8-sig") -> str:
    """Decode `raw` and remove its byte order mark. Raises InvalidTextError."""
    try:
        return raw.decode(encoding)
    except UnicodeDecodeError as error:
        raise InvalidTextError(error) from error


def decode_key_file(raw: bytes) -> str:
    """Decode a file with keys or certificates. Raises InvalidTextError.

    Line endings are normalized and lines are stripped, because OpenSSH rejects a key that an editor has reformatted.
    """
    text = decode_text(raw, find_encoding(raw))
    return "".join(f"{line.strip()}\n" for line in text.strip().splitlines())


def find_encoding(raw: bytes) -> str:
    """Return the encoding of a key file. The keys of stored backups are derived with this rule, so it must not change.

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
