"""Detect that the client of a held request has left, although Caddy has not read the body of its request."""

from __future__ import annotations

from collections.abc import Collection
from weakref import WeakSet

from cloudless.adapters.caddy.hold_socket import HeldRequest
from cloudless.adapters.host.procfs import map_tcp_connections


class HeldClients:
    """A connection that was reset is no longer listed, and one that the PROXY protocol describes never is."""

    def __init__(self) -> None:
        self._checked: WeakSet[HeldRequest] = WeakSet()
        self._listed: WeakSet[HeldRequest] = WeakSet()

    def is_new(self, request: HeldRequest) -> bool:
        return request not in self._checked

    def list_abandoned(self, requests: Collection[HeldRequest]) -> list[HeldRequest]:
        """Return the requests whose connections have ended. This call blocks."""
        connections = map_tcp_connections()
        if any(request in self._listed and request.ports not in connections for request in requests):
            connections |= map_tcp_connections()  # The first listing may have skipped a socket.
        self._checked.update(requests)
        self._listed.update(request for request in requests if request.ports in connections)
        established = {ports for ports, is_established in connections.items() if is_established}
        return [request for request in requests if request in self._listed and request.ports not in established]
