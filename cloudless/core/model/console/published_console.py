"""The record that exists while the web console is published at a host name."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.model.service import RouteTls
from cloudless.core.model.unknown_fields import Evolving, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleNode(Evolving):
    """A node whose agent has authenticated itself at `host`, which is the address of coordinator `coordinator_id`.

    `enrolled_at_ms` identifies the agent's enrollment, so another machine that takes over the ID is verified again.
    """

    id: str
    coordinator_id: str
    host: str
    enrolled_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedConsole(Record):
    """The public address of the console, and the hosts that serve it.

    `port` is the port in the console's URL, or 0 for the HTTPS port of the proxies. Sessions are bound to
    `published_at_ms`, which changes with the host name.

    The leader maintains `nodes` and `coordinators`. `coordinators` maps IDs to HTTP addresses. It includes stopped
    coordinators, so that a restart does not reconfigure the proxies.
    """

    host: str
    port: int = 0
    tls: RouteTls = RouteTls.AUTO
    published_at_ms: int = 0
    published_by: str = ""
    nodes: tuple[ConsoleNode, ...] = ()
    coordinators: Mapping[str, str] = field(default_factory=dict)
