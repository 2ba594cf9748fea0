"""Replace "workload" and "task" with Compose's nouns, in messages whose author does not know the kind of file.

The replacement is only for display. It is idempotent, so both a coordinator and a client may apply it.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial

_NOUNS = {"task": "container", "workload": "service"}
_QUALIFIER = r"(?i:\d+|a|all|another|each|earlier|failing|its|new|no|old|one|other|ready|running|that|the|these|this)"
_NOUN = re.compile(
    r"""(?P<literal>`[^`]*`|"[^"]*"|(?<!\w)'[^']*')|(?<![\w/.-])(?:"""
    rf"(?P<qualified>{_QUALIFIER} (?:task|workload)(?=s?(?![\w/-]|\.\w)))"
    r"|(?:the container of )?(?P<named>task(?= [a-z0-9-]+-[a-z0-9]+\b)|workload(?= [a-z0-9])))"
)
"""A service can be named `tasks`, and Docker has tasks too, so a noun needs a qualifier before or a name after it."""

_USER_TEXT = re.compile(r"((?:exited with code \d+|silenced(?: by \S+)? for another \S+): .*)")
"""The output of a health check and the reason for a silence extend to the end of the line."""


def to_compose_nouns(message: str) -> str:
    return rewrite_own_text(message, partial(_NOUN.sub, _replace_noun))


def rewrite_own_text(message: str, rewrite: Callable[[str], str]) -> str:
    """Apply `rewrite` to the parts of a message that do not quote the user."""
    parts = _USER_TEXT.split(message)
    parts[::2] = map(rewrite, parts[::2])
    return "".join(parts)


def _replace_noun(match: re.Match[str]) -> str:
    if match["literal"]:
        return match[0]
    qualifier, space, noun = (match["qualified"] or match["named"]).rpartition(" ")
    return qualifier + space + _NOUNS[noun]
