"""Host names, paths and URLs as people write them, each brought to the one form in which it is compared.

Every parser raises ValueError with what would be right.
"""

from __future__ import annotations

import re
import unicodedata
from typing import NamedTuple

HOST_LENGTH_MAX = 253
PATH_LENGTH_MAX = 256
URL_LENGTH_MAX = 2_048

_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_SEGMENT = re.compile(r"[\w.~!&'+,;=:@-]+")
_URL = re.compile(
    r"(?:(?P<scheme>(?i:https?))://)?(?P<host>\[[0-9a-fA-F:.]+\]|[^\s:/?#@\\]+)(?::(?P<port>[0-9]{1,5}))?"
    r"(?P<rest>[/?#]\S*)?"
)


class Url(NamedTuple):
    """The parts of a URL; what is left out is "" or 0. `rest` is path, query and fragment."""

    scheme: str
    host: str
    port: int
    rest: str

    @property
    def path(self) -> str:
        return re.split(r"[?#]", self.rest)[0]

    def __str__(self) -> str:
        scheme = f"{self.scheme}://" if self.scheme else ""
        port = f":{self.port}" if self.port else ""
        return f"{scheme}{self.host}{port}{self.rest}"


def split_url(value: object) -> Url:
    """Return the parts of an HTTP URL, or of a host alone. The host is as it was written."""
    found = _URL.fullmatch(value) if isinstance(value, str) and len(value) <= URL_LENGTH_MAX else None
    if found is None or not found[0].isprintable() or not 0 < int(found["port"] or 1) <= 65_535:
        raise ValueError("must be a host name or a URL, like https://app.example.com")
    return Url((found["scheme"] or "").lower(), found["host"], int(found["port"] or 0), found["rest"] or "")


def parse_host(value: object) -> str:
    """Return a host name as browsers send it: in lower-case ASCII, without a last dot. It may begin with `*.`."""
    wanted = "must be a host name of letters, digits, '-' and '.', like app.example.com"
    if not isinstance(value, str) or len(value) > HOST_LENGTH_MAX + 1:
        raise ValueError(wanted)
    if re.fullmatch(r"[0-9.]+|\[?[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*\]?", value):
        raise ValueError("must be a name; what is reached by IP address needs ports[].publish")
    if "/" in value or ":" in value:
        raise ValueError("must be the host name alone, without scheme, port or path")
    name = unicodedata.normalize("NFKC", value).lower().removesuffix(".")
    wildcard = "*." if name.startswith("*.") else ""
    labels = [_to_ascii(label) for label in name.removeprefix(wildcard).split(".")]
    if any("*" in label for label in labels) or (wildcard and len(labels) < 2):
        raise ValueError("may have * only as the first label before a domain, like *.example.com")
    host = wildcard + ".".join(labels)
    if len(host) > HOST_LENGTH_MAX or labels[-1].isdigit() or not all(map(_LABEL.fullmatch, labels)):
        raise ValueError(wanted)
    return host


def wildcard_of(host: str) -> str:
    """Return the wildcard that covers a host; of a wildcard, itself."""
    return "*." + host.partition(".")[2]


def parse_path(value: object) -> str:
    """Return a path without a last slash, or "/"."""
    if not isinstance(value, str) or not value.startswith("/") or len(value) > PATH_LENGTH_MAX:
        raise ValueError(f"must be a path of at most {PATH_LENGTH_MAX} characters that begins with /")
    if any(sign in value for sign in "*()^$|"):
        raise ValueError("must be a plain path like /api, which covers all that is below it")
    path = value.removesuffix("/")
    if any(part in (".", "..") or not _SEGMENT.fullmatch(part) for part in path.split("/")[1:]):
        raise ValueError("must be a path like /api/v1, without query, spaces, escapes, '//' or '..'")
    return path or "/"


def is_below(path: str, prefix: str) -> bool:
    """Return whether a path is `prefix` or below it. As in the proxy, case does not count."""
    return f"{path}/".lower().startswith(prefix.rstrip("/").lower() + "/")


def _to_ascii(label: str) -> str:
    # Not by Python's codec "idna": it makes "ss" of "ß", which is another name to browsers and registries.
    if label.isascii() or not all(sign == "-" or unicodedata.category(sign)[0] in "LMN" for sign in label):
        return label
    return "xn--" + label.encode("punycode").decode("ascii")
