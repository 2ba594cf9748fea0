"""Identify the routes and certificates that a proxy has loaded, so that a deployment can wait for them.

Agents and coordinators of different releases compare these digests, so their inputs must not change.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable

from cloudless.core.model import Route
from cloudless.core.network.proxy.served_routes import Item, ServedRoute
from cloudless.core.network.service_map import ProxyCertificate

REPORT_LENGTH_MAX = 16 * 1024
"""Allows for about 900 hosts with their own routes and certificates. A longer report is not stored."""


def digest_route(owner: str, route: Route) -> str:
    """Cover the settings that decide where a request goes and who may send it. `owner` is NAMESPACE/WORKLOAD."""
    target = (owner, route.hosts, route.paths, route.port, route.redirect, route.tls.value)
    access = (route.allow_from, route.basic_auth, route.forward_auth.url if route.forward_auth else "")
    return _digest((target, access))


def digest_certificate(host: str) -> str:
    return _digest(host)


def digest_plan(plan: Iterable[Item]) -> str:
    """Return the value of `NodeNetwork.loaded_digests`."""
    digests: set[str] = set()
    for item in plan:
        if isinstance(item, ServedRoute):
            digests.add(digest_route(item.owner, item.route))
        elif isinstance(item, ProxyCertificate):
            digests.update(map(digest_certificate, item.hosts))
    return " ".join(sorted(digests))


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()[:8]
