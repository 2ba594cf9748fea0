"""Format a recovery key, and recognize one that was retyped. restic accepts only the original spelling."""

from __future__ import annotations

import base64
import re
import unicodedata

KEY_BYTES = 30
KEY_LENGTH = 48
_GROUP_LENGTH = 6
_LABEL = "RECOVERYKEY:"
_IGNORED_CATEGORIES = ("Pd", "Pi", "Pf", "Cf")
"""Dashes, typographic quotes, and invisible characters such as soft hyphens and byte order marks."""
_IGNORED_CHARACTERS = "\"'`\N{MINUS SIGN}\N{HYPHEN BULLET}"
_LOOKALIKES = str.maketrans("018", "OIB")
"""Base32 does not use these digits."""


def encode_recovery_key(random_bytes: bytes) -> str:
    return format_recovery_key(base64.b32encode(random_bytes).decode())


def format_recovery_key(base32: str) -> str:
    return "-".join(base32[start : start + _GROUP_LENGTH] for start in range(0, len(base32), _GROUP_LENGTH))


def normalize_recovery_key(text: str) -> str:
    """Return the original spelling of a key. Other text is only stripped, because it may be another restic password."""
    return text.strip() if explain_malformed_key(text) else format_recovery_key(_extract_characters(text))


def explain_malformed_key(text: str) -> str:
    """Return why `text` cannot be a recovery key, or "" if it can. The result contains no part of the key."""
    characters = _extract_characters(text)
    if len(characters) != KEY_LENGTH:
        return f"it has {len(characters)} characters without spaces and hyphens, but a recovery key has {KEY_LENGTH}"
    if invalid := re.search("[^A-Z2-7]", characters):
        return f"its group {invalid.start() // _GROUP_LENGTH + 1} contains a character other than A-Z and 2-7"
    return ""


def _extract_characters(text: str) -> str:
    characters = (
        character
        for character in "".join(unicodedata.normalize("NFKC", text).upper().split())
        if character not in _IGNORED_CHARACTERS and unicodedata.category(character) not in _IGNORED_CATEGORIES
    )
    return "".join(characters).removeprefix(_LABEL).translate(_LOOKALIKES)
