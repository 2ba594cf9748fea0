"""Serve the static files of the web console. Both the coordinator and the `cloudless console` command use this module.

The files contain no cluster data, so they need no authentication. They are loaded once and looked up by exact name,
which makes path traversal impossible. The Content Security Policy restricts the page to its own origin, forbids
evaluating strings as code, and forbids framing.

In a checkout, `cloudless/console_files` is a symlink to `console/src`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from cloudless.adapters.http.messages import HttpRequest, HttpResponse

BASE = "/console/"
DIRECTORY = Path(__file__).parents[2] / "console_files"
FILES_MAX = 200
FILE_BYTES_MAX = 256 * 1024
TYPES = {
    ".html": "text/html",
    ".css": "text/css",
    ".js": "text/javascript",
    ".svg": "image/svg+xml",
}
HEADERS: Mapping[str, str] = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}


@dataclass(frozen=True, slots=True)
class _File:
    content: bytes
    content_type: str
    etag: str


class Assets:
    """The static files in a directory, loaded on first use."""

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
        file = self._files.get(request.path.removeprefix(BASE) or "index.html")
        if file is None:
            return None
        # Browsers must revalidate on every load, so that the page and its resources always have the same version.
        headers = {**HEADERS, "ETag": file.etag, "Cache-Control": "no-cache"}
        if file.etag in _parse_etags(request.headers.get("if-none-match", "")):
            return HttpResponse(304, "", file.content_type, headers)
        return HttpResponse(200, file.content, file.content_type, headers)

    @cached_property
    def _files(self) -> Mapping[str, _File]:
        files = {}
        for path in sorted(self._directory.rglob("*"))[:FILES_MAX]:
            if path.suffix in TYPES and path.is_file() and path.stat().st_size <= FILE_BYTES_MAX:
                content = path.read_bytes()
                etag = f'"{hashlib.sha256(content).hexdigest()[:32]}"'
                files[path.relative_to(self._directory).as_posix()] = _File(content, TYPES[path.suffix], etag)
        return files


def _parse_etags(if_none_match: str) -> set[str]:
    return {tag.strip().removeprefix("W/") for tag in if_none_match.split(",")}
