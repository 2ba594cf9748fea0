r"""Convert file names, which are arbitrary bytes, to printable text and back.

A backslash is written as `\\`, and each byte of an unprintable character or of invalid UTF-8 as `\xNN`.
"""

from __future__ import annotations

import re


def format_file_name(name: bytes) -> str:
    return escape_unprintable(name.decode(errors="surrogateescape").replace("\\", "\\\\"))


def escape_unprintable(text: str) -> str:
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else _escape(character) for character in text)


def parse_file_name(text: str) -> bytes:
    """Reverse `format_file_name`. A backslash that starts no escape sequence is kept."""
    pattern = rb"\\\\|\\x([0-9a-f]{2})"
    return re.sub(pattern, lambda match: bytes([int(match[1], 16)]) if match[1] else b"\\", text.encode())


def _escape(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))
