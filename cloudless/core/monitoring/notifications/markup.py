"""Disable markup and mentions in text that may come from workloads.

Several chat services interpret markup even in plain-text messages, and they have no common escape syntax. The special
characters are therefore replaced with similar characters that have no meaning in any of them.
"""

from __future__ import annotations

import re

from cloudless.core.text.control_characters import escape_controls

_FULLWIDTH_OFFSET = 0xFEE0
_PLAIN_EQUIVALENTS = str.maketrans("`[]", "'()")
_SPECIAL = re.compile(
    r"""
      [<>*~]
    | (?<!root)@ | @(?!HOST\b)                # mentions; suggested commands contain root@HOST
    | (?<![A-Za-z0-9])_ | _(?![A-Za-z0-9])    # emphasis, but not the underscores within a name
    | \|(?=\|)                                # spoilers
    | &(?=\#|\w+;)                            # HTML entities
    | (?<!\.md)\#(?=\w)                       # channels, but not the sections of the manual
    | :(?=//)                                 # automatic links
    """,
    re.VERBOSE,
)


def disable_markup(text: str) -> str:
    """Return one line of text. The line must not be used at the start of a line, where more characters are special."""
    line = escape_controls(text).translate(_PLAIN_EQUIVALENTS)
    return _SPECIAL.sub(lambda match: chr(ord(match[0]) + _FULLWIDTH_OFFSET), line)
