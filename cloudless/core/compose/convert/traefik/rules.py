"""Read a router's rule: hosts and path prefixes, joined by `&&` and `||`."""

from __future__ import annotations

import re
from typing import NamedTuple

_TOKEN = re.compile(r"\s*(?:(&&|\|\||[()])|(\w+)\(\s*((?:(?:`[^`]*`|\"[^\"]*\")\s*,?\s*)+)\))\s*")
_ARGUMENT = re.compile(r"`([^`]*)`|\"([^\"]*)\"")
_ONLY = "a route goes by Host and PathPrefix, joined by && and ||"
MATCHES_MAX = 256
DEPTH_MAX = 16


class Match(NamedTuple):
    """Requests for `host` ("": any) below `path` ("": all)."""

    host: str = ""
    path: str = ""


def parse_rule(rule: str) -> list[Match]:
    """Return what a rule matches, each with a host. Raises ValueError, whose words say what a route cannot do."""
    tokens = _split(rule)
    matches = _read_any(tokens, 0)
    if tokens:
        raise ValueError(f"cannot be read: {_ONLY}")
    if not all(match.host for match in matches):
        raise ValueError("names no host, which a route needs: add Host(`app.example.com`)")
    return list(dict.fromkeys(matches))


def _split(rule: str) -> list[str | list[Match]]:
    """Return the signs and the matchers, the first one last."""
    tokens: list[str | list[Match]] = []
    at = 0
    while at < len(rule):
        if (found := _TOKEN.match(rule, at)) is None:
            raise ValueError(f"cannot be read: {_ONLY}")
        tokens.append(found[1] or _read_matcher(found[2], ["".join(one) for one in _ARGUMENT.findall(found[3])]))
        at = found.end()
    return tokens[::-1]


def _read_matcher(name: str, arguments: list[str]) -> list[Match]:
    if name in ("Host", "HostHeader"):
        return [Match(host=host.lower()) for host in arguments]
    if name == "PathPrefix":
        return [Match(path=path.rstrip("/")) for path in arguments]
    raise ValueError(f"has {name}, which is not supported: {_ONLY}")


def _read_any(tokens: list[str | list[Match]], depth: int) -> list[Match]:
    matches = _read_all(tokens, depth)
    while tokens and tokens[-1] == "||":
        tokens.pop()
        matches += _read_all(tokens, depth)
    return matches


def _read_all(tokens: list[str | list[Match]], depth: int) -> list[Match]:
    matches = _read_one(tokens, depth)
    while tokens and tokens[-1] == "&&":
        tokens.pop()
        others = _read_one(tokens, depth)
        if len(matches) * len(others) > MATCHES_MAX:
            raise ValueError(f"has more than {MATCHES_MAX} hosts and paths")
        matches = [_join(one, other) for one in matches for other in others]
    return matches


def _read_one(tokens: list[str | list[Match]], depth: int) -> list[Match]:
    token = tokens.pop() if tokens else ""
    if isinstance(token, list):
        return token
    if token == "(" and depth < DEPTH_MAX:
        matches = _read_any(tokens, depth + 1)
        if tokens and tokens.pop() == ")":
            return matches
    raise ValueError(f"cannot be read: {_ONLY}")


def _join(one: Match, other: Match) -> Match:
    if (one.host and other.host) or (one.path and other.path):
        raise ValueError("asks for two hosts or two paths at once: join them by ||")
    return Match(one.host or other.host, one.path or other.path)
