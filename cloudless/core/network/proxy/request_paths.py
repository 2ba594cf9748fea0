"""Generate the Caddy matchers and handlers for request paths.

Apart from a stripped prefix, a task receives the path as the client wrote it. There are two exceptions, which do not
change the decoded path and which no configuration of Caddy 2.11.2 avoids:

- Characters that URLs must not contain are percent-encoded. Go sends `URL.RawPath` only if it is a valid encoding, and
  Caddy never sets the alternative, `URL.Opaque`.
- After a prefix is stripped from a path without any escapes, the characters !'()*[] are percent-encoded. Every rewrite
  clears a `RawPath` that equals the decoded path (`changePath`), and Go's default encoding escapes these characters.
"""

from __future__ import annotations

import re

from cloudless.core.model import Route
from cloudless.core.network.proxy.caddy_config_snippets import Json, page, when

# Servers disagree on how to resolve /a/../b, /a/..;/b and /a\..\b. Browsers never send such paths.
REJECT_DOT_SEGMENTS = when(
    {"vars_regexp": {"{http.request.uri.path}": {"pattern": r"[/\\]\.\.?([/\\;]|$)"}}},
    page(400, "Bad Request: the path has . or .. in it"),
)

_SLASH = "(?:/|%2F)"
_OPTIONALLY_ENCODED = "!'()*[]"
"""The characters that Go accepts in a raw path, but escapes when it encodes a path itself."""
_INVALID_CHARACTER = r"[^A-Za-z0-9._~$&+,;=:@/%?!'()*\[\]-]"
_PATH_HEADER = "Cloudless-Raw-Path"


def build_escape_route() -> Json:
    """Return a Caddy route that preserves the escapes of a path that also contains an invalid character.

    Go would decode such a path and encode it again, which turns %2F into a path separator. The route makes the raw path
    the decoded path, so that Go encodes it without decoding it first. It then reverts the encoding of every character
    that was valid. `%` is last, so that the client's own escapes are not reverted.
    """
    raw_path = f"^(?:[A-Za-z]+://[^/?]*)?(/[^?]*{_INVALID_CHARACTER}[^?]*)"
    # Caddy decodes the new path once, and expands `$` in the replacement of a regular expression.
    escapes = [{"search": "%", "replace": "%25"}, {"search": "$", "replace": "$$"}]
    return when(
        {"vars_regexp": {"{http.request.orig_uri}": {"name": "raw", "pattern": raw_path}}},
        {"handler": "headers", "request": {"set": {_PATH_HEADER: ["{http.regexp.raw.1}"]}}},
        {"handler": "headers", "request": {"replace": {_PATH_HEADER: escapes}}},
        _replace_in_path("(?s)^.+$", f"{{http.request.header.{_PATH_HEADER}}}"),
        *(_replace_in_path(_percent_encode(char), char) for char in f"{_OPTIONALLY_ENCODED}%"),
        {"handler": "headers", "request": {"delete": [_PATH_HEADER]}},
    )


def match_prefix(path: str, route: Route) -> Json:
    """Return a matcher for `path` and all paths below it.

    It matches the decoded path, in which // counts as /. A private route also matches every variant that a
    server might treat as the same path.
    """
    parts = [_quote(part) for part in path.split("/")]
    if route.is_private:
        # Some frameworks ignore a format suffix or trailing blanks. Basic auth leaves such paths to other routes,
        # because existing sites may depend on that.
        suffix = r"|[.\x00-\x20]" if route.allow_from or route.forward_auth else ""
        return {"path_regexp": {"pattern": "(?i)^" + r"((;[^/]*)?[/\\])+".join(parts) + rf"([/\\;]|${suffix})"}}
    return {"path_regexp": {"pattern": "(?i)^" + "/".join(parts) + "(/|$)"}}


def strip_prefix(path: str) -> Json:
    """Return a handler that removes the prefix `path`, however the client encoded it.

    Caddy's `strip_path_prefix` is not used, because it also merges repeated slashes in the rest of the path.
    """
    prefix = "".join(f"{_SLASH}+" if char == "/" else _match_character(char) for char in path)
    return _replace_in_path(f"(?i)^{prefix}{_SLASH}?", "/")


def encode_non_ascii(path: str) -> str:
    return "".join(char if char.isascii() else _percent_encode(char) for char in path)


def _replace_in_path(pattern: str, replacement: str) -> Json:
    return {"handler": "rewrite", "path_regexp": [{"find": pattern, "replace": replacement}]}


def _match_character(char: str) -> str:
    encoded = sorted({_percent_encode(variant) for variant in (char, char.lower(), char.upper())})
    return f"(?:{'|'.join((_quote(char), *encoded))})"


def _percent_encode(text: str) -> str:
    return "".join(f"%{byte:02X}" for byte in text.encode())


def _quote(text: str) -> str:
    """Escape `text` for use as a literal in a Go regular expression."""
    return re.sub(r"[^A-Za-z0-9_\x80-\U0010ffff-]", lambda match: f"\\x{ord(match[0]):02x}", text)
