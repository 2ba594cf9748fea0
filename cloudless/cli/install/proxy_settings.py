"""Pass the HTTP proxy variables to a service, which does not inherit the environment of the installer's shell.

A service needs the proxy to download etcd, Caddy and restic, and to order certificates.
"""

from __future__ import annotations

from collections.abc import Mapping

PROXY_VARIABLES = ("HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY")


def find_proxy_settings(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the proxy variables of `environ` under their uppercase names. As in curl, the lowercase name wins."""
    values = {name: environ.get(name.lower()) or environ.get(name, "") for name in PROXY_VARIABLES}
    return {name: value for name, value in values.items() if value}
