"""What Traefik's middlewares come to as fields of a route. One that guards a site is never passed over."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from cloudless.core.compose.convert.amounts import is_number
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.traefik.labels import Options, is_true, read_names
from cloudless.core.network.logins import read_logins

_HEADERS = {
    "contentsecuritypolicy": "Content-Security-Policy",
    "customframeoptionsvalue": "X-Frame-Options",
    "permissionspolicy": "Permissions-Policy",
    "referrerpolicy": "Referrer-Policy",
}
_SWITCHES = {
    "framedeny": ("X-Frame-Options", "DENY"),
    "contenttypenosniff": ("X-Content-Type-Options", "nosniff"),
    "browserxssfilter": ("X-XSS-Protection", "1; mode=block"),
}
_STRICT = {"stsincludesubdomains": "includeSubDomains", "stspreload": "preload"}


@dataclass(slots=True)
class Effects:
    """What a router's middlewares do together. `logins` is the label with users and their hashes."""

    redirects: bool = False
    stripped: list[str] = field(default_factory=list)
    request_headers: dict[str, str] = field(default_factory=dict)
    response_headers: dict[str, str] = field(default_factory=dict)
    logins: Line | None = None
    body_bytes_max: int = 0


def find_effects(lists: Iterable[Line | None], known: Mapping[str, Options]) -> Effects:
    """Return what the middlewares do that the lists name; `known` are those of the project."""
    effects = Effects()
    for options in (one for named in lists for one in _list_chain(named, known, set())):
        for option, line in options.items():
            _apply(effects, option, line)
        _apply_strict_transport(effects, options)
    return effects


def _list_chain(named: Line | None, known: Mapping[str, Options], seen: set[str]) -> Iterator[Options]:
    for name in read_names(named):
        assert named is not None
        if name not in known:
            named.refuse(f"names {name}, which no label of this project defines: define it here, or take it out")
        elif name not in seen:
            seen.add(name)
            yield known[name]
            yield from _list_chain(known[name].get("chain.middlewares"), known, seen)


def _apply(effects: Effects, option: str, line: Line) -> None:
    value, header = str(line.value), line.key.rpartition(".")[2]
    match option.split("."):
        case ["redirectscheme", "scheme"] if value == "https":
            effects.redirects = True
        case ["headers", "sslredirect"]:
            effects.redirects |= is_true(line)
        case ["stripprefix", "prefixes"]:
            effects.stripped += [prefix.strip().rstrip("/") for prefix in value.split(",")]
        case ["headers", "customrequestheaders", _]:
            effects.request_headers[header] = value
        case ["headers", "customresponseheaders", _]:
            effects.response_headers[header] = value
        case ["headers", name] if name in _HEADERS:
            effects.response_headers[_HEADERS[name]] = value
        case ["headers", name] if name in _SWITCHES:
            effects.response_headers |= [_SWITCHES[name]] if is_true(line) else []
        case ["basicauth", "users"]:
            if effects.logins and effects.logins.path != line.path:
                line.refuse("is a second basicauth of a router: a route has one")
            effects.logins = line.having("\n".join(login.strip() for login in value.split(",")))
            for problem in read_logins(effects.logins.value.encode())[1]:
                line.refuse(f"has a login that cannot be used: {problem}")
        case ["buffering", "maxrequestbodybytes"] if is_number(value):
            effects.body_bytes_max = int(value)
        case ["compress", *_]:
            line.differ("is not done: answers go out as the service sends them")
        case ["chain", "middlewares"] | ["redirectscheme", "permanent"] | ["stripprefix", "forceslash"]:
            pass
        case ["headers", name] if name in (*_STRICT, "stsseconds", "forcestsheader"):
            pass
        case _:
            line.refuse("is not supported: routes have redirects to HTTPS, headers, basicauth, stripprefix, body sizes")
    line.honour("becomes part of spec.ingress")


def _apply_strict_transport(effects: Effects, options: Options) -> None:
    if seconds := options.get("headers.stsseconds"):
        words = (word for option, word in _STRICT.items() if is_true(options.get(f"headers.{option}")))
        effects.response_headers["Strict-Transport-Security"] = "; ".join((f"max-age={seconds.value}", *words))
