"""Generate the log filter with which Caddy shortens a path and masks its secrets, before the path reaches a disk.

A word is a run of Base64 characters between dots and slashes. A long word is masked if it contains a UUID or
a long hexadecimal number, or if it changes between digits, capitals and lowercase letters in ways that names rarely do.

Go's regular expressions have no lookahead, so long words are marked first. This is also cheap, because Go skips an
expression if the path is too short for it or lacks its first character.
"""

from __future__ import annotations

from cloudless.core.network.proxy.caddy_config_snippets import Json

PATH_LENGTH_MAX = 200
MASK = "***"

_WORD_LENGTH_MIN = 15
_MARK = "\x00"
_IN_WORD = "[A-Za-z0-9_+=:-]"
_ODD_CAPITAL = "(?:[0-9][A-Z]|[a-z][A-Z][A-Z0-9]|[A-Z][a-z][A-Z0-9]|[A-Z][A-Z][a-z])"
_LETTER_AFTER_DIGIT = "[0-9][a-z]"
_SIGNS_OF_TOKEN = (
    f"{_ODD_CAPITAL}{_IN_WORD}*(?:{_ODD_CAPITAL}|{_LETTER_AFTER_DIGIT})",
    f"{_LETTER_AFTER_DIGIT}(?:{_IN_WORD}*{_ODD_CAPITAL}|[A-Za-z0-9]*{_LETTER_AFTER_DIGIT})",
    "[0-9A-Fa-f]{16}",
    "[0-9A-Fa-f]{4}-[0-9A-Fa-f]{12}",
    "[a-z0-9]{25}",
    "[A-Z0-9]{20}",
    "(?:[A-Z][a-z]?){5}[a-z]",
    "eyJ",
)
# The domain must not look like the suffix of `logo@2x.png`.
_EMAIL_ADDRESS = r"[^/@]+@(?:[^/@0-9]|[0-9]+[^/@0-9x])[^/@]*\.[A-Za-z]{2}[^/]*"
_REPLACEMENTS = (
    (f"(?s)^(.{{{PATH_LENGTH_MAX}}}).+", "$1…"),
    # These characters start a session ID, or a query that a client has encoded by mistake.
    ("(?s)([;?]).+", f"$1{MASK}"),
    (_EMAIL_ADDRESS, MASK),
    # A Nextcloud share token is so short that it can look like a name.
    ("/s/[A-Za-z0-9]{15}(/|$)", f"/s/{MASK}$1"),
    (f"{_IN_WORD}{{{_WORD_LENGTH_MIN},}}", f"{_MARK}$0"),
    (f"{_MARK}{_IN_WORD}*(?:{'|'.join(_SIGNS_OF_TOKEN)}){_IN_WORD}*", MASK),
    (f"{_MARK}({_IN_WORD})", "$1"),
)
PATH_FILTER: Json = {
    "filter": "multi_regexp",
    "operations": [{"regexp": pattern, "value": value} for pattern, value in _REPLACEMENTS],
}
