"""Parse the fields that make a route private. An empty restriction is an error, because the route would be public."""

from __future__ import annotations

import re
from ipaddress import ip_network

from cloudless.core.text.field_reader import Fields, describe
from cloudless.core.text.urls import split_url

RANGES_MAX = 256
COPIED_HEADERS_MAX = 32
_HEADER_NAME = re.compile(r"[A-Za-z][A-Za-z0-9-]{0,127}")
_SERVICE_NAME = re.compile(r"(?![0-9.]+$)[a-z0-9_-]+(\.[a-z0-9_-]+)?")
_TARGET = re.compile(r"(/[A-Za-z0-9._~:/?@!&'()*+,;=%-]*)?")


def read_ranges(item: Fields, name: str) -> tuple[str, ...]:
    ranges, entries = [], item.items(name, count_max=RANGES_MAX)
    if not entries and not item.problems.has(item.at(name)):
        item.problems.add(item.at(name), "must list at least one address; to make the route public, remove the field")
    for path, value in entries:
        try:
            ranges.append(str(ip_network(value if isinstance(value, str) and "%" not in value else "", strict=False)))
        except ValueError:
            item.problems.add(path, f"must be an IP address or a range such as 192.0.2.0/24, not {describe(value)}")
    return tuple(dict.fromkeys(ranges))


def read_auth_url(item: Fields, name: str) -> str:
    if item.peek(name) is None:
        item.problems.add(item.at(name), "is missing")
    return item.parsed(name, "", _parse_auth_url)


def read_copied_headers(item: Fields, name: str) -> tuple[str, ...]:
    names = []
    for path, value in item.items(name, count_max=COPIED_HEADERS_MAX):
        if isinstance(value, str) and _HEADER_NAME.fullmatch(value):
            names.append("-".join(map(str.capitalize, value.split("-"))))  # Caddy's placeholders use this spelling.
        else:
            item.problems.add(path, f"must be a header name of letters, digits and '-', not {describe(value)}")
    return tuple(dict.fromkeys(names))


def _parse_auth_url(value: object) -> str:
    requirement = (
        "must name a service in the cluster, as in http://SERVICE:PORT/PATH or http://SERVICE.PROJECT:PORT/PATH"
    )
    try:
        url = split_url(value)
    except ValueError as error:
        raise ValueError(requirement) from error
    if url.scheme != "http" or not _SERVICE_NAME.fullmatch(url.host.lower()):
        raise ValueError(requirement)
    if not _TARGET.fullmatch(url.rest):
        raise ValueError("must have a path that starts with /, in which special characters are percent-encoded")
    return str(url._replace(host=url.host.lower()))
