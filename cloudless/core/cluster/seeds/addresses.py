"""Parse and format `host:port` addresses, with IPv6 hosts in brackets.

All address parsing goes through this module. An IPv6 address without brackets is rejected, because `fe80::1:8080` may
or may not include a port.
"""

from __future__ import annotations

import ipaddress
import re

PORT_MAX = 65535
ANY_HOSTS = ("", "0.0.0.0", "::")
"""Wildcard hosts that make a server listen on all interfaces. Clients cannot connect to them."""
# Host names follow RFC 1123. Underscores are also accepted, because they occur in practice.
_HOST_NAME = re.compile(
    r"(?=.{1,253}\.?\Z)(?:[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?\.)*"
    r"[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?\.?\Z"
)

# No top-level domain is numeric, so a host that ends in a number must be an IP address.
_ENDS_IN_NUMBER = re.compile(r"(?:\A|\.)[0-9]+\.?\Z")


def split_address(text: str) -> tuple[str, int]:
    """Split an address into host and port. Raises ValueError.

    The host is returned without brackets, and is "" if it was omitted.
    """
    host, separator, port = text.rpartition(":")
    if not separator or not (port.isascii() and port.isdigit()) or not int(port) <= PORT_MAX:
        raise ValueError("must be host:port, such as 10.0.0.5:8080 or [fd00::5]:8080")
    return parse_host(host), int(port)


def parse_host(text: str) -> str:
    """Validate a host and return it without brackets. An empty host is allowed. Raises ValueError."""
    if text.startswith("[") and text.endswith("]"):
        try:
            return str(ipaddress.IPv6Address(text[1:-1]))
        except ValueError as error:
            raise ValueError("must have an IPv6 address inside the brackets, such as [fd00::5]:8080") from error
    if re.fullmatch(r"[0-9A-Fa-f.]*(?::[0-9A-Fa-f.]*){2,}(?:%.*)?", text):
        raise ValueError("must enclose the IPv6 address in brackets, such as [fd00::5]:8080")
    if text and (not _HOST_NAME.match(text) or (_ENDS_IN_NUMBER.search(text) and not is_ip(text))):
        raise ValueError("must be host:port, where the host is a host name or an IP address, such as 10.0.0.5:8080")
    return text


def join_address(host: str, port: int) -> str:
    """Format `host:port`, with brackets around an IPv6 host."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def reachable_at(bound: str, advertised: str) -> str:
    """Convert a server's listen address to an address that other hosts can connect to.

    If the server listens on all interfaces, the host is taken from `advertised`.
    """
    host, port = split_address(bound)
    if host not in ANY_HOSTS:
        return bound
    return join_address(split_address(advertised)[0], port)


def is_ip(host: str) -> bool:
    """Return whether `host` is an IP address. The host must not have brackets."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
