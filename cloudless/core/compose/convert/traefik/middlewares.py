"""Convert Traefik middlewares to route fields. A middleware that restricts access is never dropped silently."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.quantities import is_number
from cloudless.core.compose.convert.traefik.labels import CONVERTED_TO_INGRESS, Options, is_true, read_names
from cloudless.core.compose.convert.traefik.own_traefik import KEEP_TRAEFIK_HINT
from cloudless.core.compose.convert.traefik.regex_redirects import RegexRedirect
from cloudless.core.network.basic_auth import read_logins

_HEADERS = {
    "contentsecuritypolicy": "Content-Security-Policy",
    "customframeoptionsvalue": "X-Frame-Options",
    "permissionspolicy": "Permissions-Policy",
    "referrerpolicy": "Referrer-Policy",
}
_BOOLEAN_HEADERS = {
    "framedeny": ("X-Frame-Options", "DENY"),
    "contenttypenosniff": ("X-Content-Type-Options", "nosniff"),
    "browserxssfilter": ("X-XSS-Protection", "1; mode=block"),
}
_HSTS_DIRECTIVES = {"stsincludesubdomains": "includeSubDomains", "stspreload": "preload"}


@dataclass(slots=True)
class MiddlewareEffects:
    """The combined effect of a router's middlewares.

    `logins` is the label with user names and password hashes. `redirects` is true if HTTP is redirected to HTTPS.
    `regex_redirects` contains the other redirects, each with its label.
    """

    redirects: bool = False
    stripped: list[str] = field(default_factory=list)
    request_headers: dict[str, str] = field(default_factory=dict)
    response_headers: dict[str, str] = field(default_factory=dict)
    logins: ComposeSetting | None = None
    allow_from: ComposeSetting | None = None
    auth_url: ComposeSetting | None = None
    auth_headers: list[str] = field(default_factory=list)
    compress: ComposeSetting | None = None
    body_bytes_max: int = 0
    regex_redirects: list[tuple[RegexRedirect, ComposeSetting]] = field(default_factory=list)


def find_effects(lists: Iterable[ComposeSetting | None], known: Mapping[str, Options]) -> MiddlewareEffects:
    """Combine a router's Traefik middlewares into one set of route settings, such as redirects, headers and basic
    authentication.

    `known` contains all middlewares that the project defines.
    """
    effects = MiddlewareEffects()
    for options in (middleware for label in lists for middleware in _list_chain(label, known, set())):
        for option, setting in options.items():
            _apply_option(effects, option, setting)
        _require_auth_address(options)
        _apply_strict_transport(effects, options)
        _apply_regex_redirect(effects, options)
    return effects


def _list_chain(label: ComposeSetting | None, known: Mapping[str, Options], seen: set[str]) -> Iterator[Options]:
    for name in read_names(label):
        assert label is not None
        if name not in known:
            label.reject(
                f"middleware {name} is not defined by any label in this project; define it or remove the reference"
            )
        elif name not in seen:
            seen.add(name)
            yield known[name]
            yield from _list_chain(known[name].get("chain.middlewares"), known, seen)


def _apply_option(effects: MiddlewareEffects, option: str, setting: ComposeSetting) -> None:
    value, header = str(setting.value), setting.key.rpartition(".")[2]
    match option.split("."):
        case ["redirectscheme", "scheme"] if value == "https":
            effects.redirects = True
        case ["headers", "sslredirect"]:
            effects.redirects |= is_true(setting)
        case ["stripprefix", "prefixes"]:
            effects.stripped += [prefix.strip().rstrip("/") for prefix in value.split(",")]
        case ["headers", "customrequestheaders", _]:
            effects.request_headers[header] = value
        case ["headers", "customresponseheaders", _]:
            effects.response_headers[header] = value
        case ["headers", name] if name in _HEADERS:
            effects.response_headers[_HEADERS[name]] = value
        case ["headers", name] if name in _BOOLEAN_HEADERS:
            effects.response_headers |= [_BOOLEAN_HEADERS[name]] if is_true(setting) else []
        case ["basicauth", "users"]:
            _require_single(effects.logins, setting, "basicauth")
            effects.logins = setting.with_value("\n".join(login.strip() for login in value.split(",")))
            for problem in read_logins(effects.logins.value.encode())[1]:
                setting.reject(f"the label contains invalid basic auth credentials: {problem}")
        case ["buffering", "maxrequestbodybytes"] if is_number(value):
            effects.body_bytes_max = int(value)
        case ["buffering", "memrequestbodybytes" | "memresponsebodybytes" | "maxresponsebodybytes"]:
            setting.mark_different("the proxy streams requests and responses, and does not limit the size of responses")
        case ["redirectregex", "regex" | "replacement" | "permanent"]:
            pass
        case ["ipallowlist" | "ipwhitelist", "sourcerange"]:
            effects.allow_from = _require_single(effects.allow_from, setting, "ipallowlist")
        case ["ipallowlist" | "ipwhitelist", "ipstrategy", *_]:
            setting.reject("remove this label, and list your proxies with `cloudless network set --trusted-proxies`")
        case ["forwardauth", "address"]:
            effects.auth_url = _require_single(effects.auth_url, setting, "forwardauth")
        case ["forwardauth", "authresponseheaders"]:
            effects.auth_headers += split_list(setting)
        case ["forwardauth", "trustforwardheader"]:
            setting.mark_different("forwarding headers are accepted only from the cluster's trusted proxies")
        case ["forwardauth", "maxresponsebodysize"]:
            setting.mark_no_effect("the proxy does not buffer the responses of the authentication service")
        case ["compress"]:
            effects.compress = setting if is_true(setting) else effects.compress
        case ["compress", *_]:
            effects.compress = setting
            setting.mark_different("this option is fixed: text responses are compressed with zstd or gzip")
        case ["errors", *_]:
            setting.reject(
                "the proxy does not replace the application's errors; for the proxy's own errors, remove this "
                "middleware and set `x-cloudless: {errorPage: ./error.html}` on the service"
            )
        case ["chain", "middlewares"] | ["redirectscheme", "permanent"] | ["stripprefix", "forceslash"]:
            pass
        case ["headers", name] if name in (*_HSTS_DIRECTIVES, "stsseconds", "forcestsheader"):
            pass
        case _:
            setting.reject(
                "this middleware option is not supported: routes only support redirects, headers, "
                f"basicauth, forwardauth, ipallowlist, compress, stripprefix and body size limits; {KEEP_TRAEFIK_HINT}"
            )
    setting.accept(CONVERTED_TO_INGRESS)


def split_list(setting: ComposeSetting) -> list[str]:
    return [item.strip() for item in str(setting.value).split(",") if item.strip()]


def _require_single(earlier: ComposeSetting | None, setting: ComposeSetting, kind: str) -> ComposeSetting:
    if earlier is not None and earlier.path != setting.path:
        setting.reject(f"the router has several {kind} middlewares, but a route supports only one")
    return setting


def _require_auth_address(options: Options) -> None:
    for option, setting in options.items():
        if option.startswith("forwardauth.") and "forwardauth.address" not in options:
            setting.reject("a `forwardauth` middleware needs an `address`")


def _apply_regex_redirect(effects: MiddlewareEffects, options: Options) -> None:
    regex, replacement = options.get("redirectregex.regex"), options.get("redirectregex.replacement")
    if not regex or not replacement:
        if label := regex or replacement:
            label.reject("a `redirectregex` middleware needs both `regex` and `replacement`")
        return
    redirect = RegexRedirect(str(regex.value), str(replacement.value))
    try:
        if redirect.only_upgrades_scheme:
            effects.redirects = True
        else:
            effects.regex_redirects.append((redirect, regex))
    except ValueError as error:
        regex.reject(str(error))


def _apply_strict_transport(effects: MiddlewareEffects, options: Options) -> None:
    if seconds := options.get("headers.stsseconds"):
        directives = (
            directive for option, directive in _HSTS_DIRECTIVES.items() if is_true(options.get(f"headers.{option}"))
        )
        effects.response_headers["Strict-Transport-Security"] = "; ".join((f"max-age={seconds.value}", *directives))
