"""Serve the static files of the web console. Both the coordinator and the `cloudless console` command use this module.

The files contain no cluster data, so they need no authentication. They are listed once and looked up by exact name,
which makes path traversal impossible. The Content Security Policy restricts the page to its own origin, forbids
evaluating strings as code, and forbids framing.

In a checkout, `cloudless/console_files` is a symlink to `console/src`. If the build has bundled xterm.js,
`cloudless/console_vendor` is served as `vendor/`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from functools import cached_property
from pathlib import Path

from cloudless.adapters.http.messages import HttpRequest, HttpResponse

BASE = "/console/"
DIRECTORY = Path(__file__).parents[2] / "console_files"
VENDOR_FOLDER = "console_vendor"
FILE_BYTES_MAX = 1024 * 1024
TYPES = {
    ".html": "text/html",
    ".css": "text/css",
    ".js": "text/javascript",
    ".svg": "image/svg+xml",
}
HEADERS: Mapping[str, str] = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; frame-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}
TERMINAL_FRAME = "terminal/frame.html"
TERMINAL_FRAME_HEADERS: Mapping[str, str] = {
    **HEADERS,
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'self'; "
    "require-trusted-types-for 'script'; trusted-types 'none'",
    "X-Frame-Options": "SAMEORIGIN",
}
"""xterm.js generates inline styles. Only the frame that contains it may use them."""


class Assets:
    """The static files in a directory, which are read for each request instead of being kept in memory."""

    def __init__(self, directory: Path = DIRECTORY) -> None:
        self._directory = directory

    @property
    def names(self) -> tuple[str, ...]:
        """Return the paths of the web console's static files, relative to the URL prefix `/console/`."""
        return tuple(self._files)

    def find(self, request: HttpRequest) -> HttpResponse | None:
        """Build the HTTP response that serves a static file of the web console. The response is the file or a redirect.
        Return None if the path does not belong to the console.
        """
        if request.path in ("/", BASE.rstrip("/")):
            return HttpResponse(307, "", headers={**HEADERS, "Location": BASE, "Cache-Control": "no-cache"})
        if not request.path.startswith(BASE):
            return None
        name = request.path.removeprefix(BASE) or "index.html"
        if (path := self._files.get(name)) is None:
            return None
        try:
            content = path.read_bytes()
        except FileNotFoundError:  # An upgrade has replaced the installation.
            return None
        etag = f'"{hashlib.sha256(content).hexdigest()[:32]}"'
        policy = TERMINAL_FRAME_HEADERS if name == TERMINAL_FRAME else HEADERS
        # Browsers must revalidate on every load, so that the page and its resources always have the same version.
        headers = {**policy, "ETag": etag, "Cache-Control": "no-cache"}
        if etag in _parse_etags(request.headers.get("if-none-match", "")):
            return HttpResponse(304, "", TYPES[path.suffix], headers)
        return HttpResponse(200, content, TYPES[path.suffix], headers)

    @cached_property
    def _files(self) -> Mapping[str, Path]:
        return {
            prefix + path.relative_to(directory).as_posix(): path
            for prefix, directory in (("", self._directory), ("vendor/", self._directory.with_name(VENDOR_FOLDER)))
            for path in sorted(directory.rglob("*"))
            if path.suffix in TYPES and path.is_file() and path.stat().st_size <= FILE_BYTES_MAX
        }


def _parse_etags(if_none_match: str) -> set[str]:
    return {tag.strip().removeprefix("W/") for tag in if_none_match.split(",")}
