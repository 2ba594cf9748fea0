"""Find the stylesheets and scripts of an HTML page."""

from __future__ import annotations

from contextlib import suppress
from html.parser import HTMLParser
from urllib.parse import urljoin

PARSED_BYTES_MAX = 16_384
"""Bounds the parser's CPU time, which is quadratic for some malformed pages."""


def list_assets(page: bytes) -> list[str]:
    """Return the URLs near the start of the page, which may be relative."""
    parser = _AssetParser()
    with suppress(AssertionError, ValueError):  # the parser raises AssertionError for a malformed declaration
        parser.feed(page[:PARSED_BYTES_MAX].decode(errors="replace"))
    return parser.urls


class _AssetParser(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.urls: list[str] = []
        self._base = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        values = dict(attrs)
        url = (values.get("src" if tag == "script" else "href") or "").strip()
        if tag == "base":
            self._base = url
        elif url and (tag == "script" or (tag == "link" and values.get("rel") == "stylesheet")):
            self.urls.append(urljoin(self._base, url))
