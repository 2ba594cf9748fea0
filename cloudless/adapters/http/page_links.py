"""Find the hosts to which an HTTP response sends its visitors."""

from __future__ import annotations

import re
from contextlib import suppress
from html.parser import HTMLParser
from urllib.parse import urlsplit

_LINK_ATTRIBUTES = {"a": "href", "area": "href", "base": "href", "button": "formaction", "form": "action"}
_REFRESH_URL = re.compile(r"""url\s*=\s*['"]?([^'"]+)""", re.IGNORECASE)


def list_linked_hosts(page: bytes, location: str) -> set[str]:
    """Return the hosts of redirects, links and forms. Assets and canonical URLs take a visitor nowhere."""
    parser = _LinkParser()
    with suppress(AssertionError, ValueError):  # the parser raises AssertionError for a malformed declaration
        parser.feed(page.decode(errors="replace"))
    hosts = set()
    for url in (location, *parser.urls):
        with suppress(ValueError):
            hosts.add(urlsplit(url.strip()).hostname or "")
    return {host.removesuffix(".") for host in hosts if host and host.isprintable()}


class _LinkParser(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.urls: list[str] = []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        values = {name: value or "" for name, value in attrs}
        if tag in _LINK_ATTRIBUTES:
            self.urls.append(values.get(_LINK_ATTRIBUTES[tag], ""))
        elif tag == "meta" and values.get("http-equiv", "").lower() == "refresh":
            self.urls += _REFRESH_URL.findall(values.get("content", ""))
