"""Hypothesis strategies for names, each drawn as one text.

`from_regex` gives the same names, but decides on every letter by itself, which takes several times as long.
"""

from __future__ import annotations

import string

from hypothesis import strategies as st

from cloudless.core.name_patterns import NAME_PATTERN

_ALPHANUMERIC = string.ascii_lowercase + string.digits


def names(inner: str, most: int, *, digit_first: bool = True) -> st.SearchStrategy[str]:
    """Return small letters and digits, at most so many, with those of `inner` anywhere but at the ends."""
    not_first = inner if digit_first else inner + string.digits
    return st.text(_ALPHANUMERIC + inner, min_size=1, max_size=most).map(
        lambda text: text.lstrip(not_first).rstrip(inner) or "a"
    )


NAME = names(".-", 63)
"""All that `NAME_PATTERN` matches."""
assert NAME_PATTERN.pattern == "[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?", "names are others now: so must NAME be"
