"""Keep the encoded service map in step with the state, deriving only the entries whose records have changed."""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.coordinator.agents.map.log import MapLog
from cloudless.core.network.map.derive import derive_entry, list_keys, list_touched
from cloudless.core.network.map.entries import COORDINATORS
from cloudless.core.state import Applied, View

AT_ONCE_MAX = 300
"""Entries derived in one turn of the event loop: some 10 ms."""


class MapSource:
    """`log` may be read while it is `current`. It is not before `begin`: an empty map would take all services down."""

    def __init__(self, view: View, domain: str) -> None:
        self.log = MapLog()
        self._view = view
        self._domain = domain
        self._coordinators: Mapping[str, str] = {}
        self._stale: dict[str, None] = {}
        self._following = False
        self._revision = 0

    @property
    def current(self) -> bool:
        return self._following and not self._stale

    @property
    def revision(self) -> int:
        """The newest revision of which the log's version is known to be the map."""
        return self._view.revision if self.current else self._revision

    def begin(self) -> None:
        """Look at all of the state, which is loaded; every change from now on is given to `on_applied`."""
        self._stale |= dict.fromkeys((*self.log.entries.by_key, *list_keys(self._view)))
        self._following = True

    def end(self) -> None:
        self._following = False

    def on_applied(self, applied: Applied) -> None:
        for transition in applied.transitions if self._following else ():
            for key in list_touched(self._view, transition.key):
                self._stale[key] = None

    def take_coordinators(self, coordinators: Mapping[str, str]) -> None:
        self._stale |= dict.fromkeys(COORDINATORS + id for id in (*self._coordinators, *coordinators))
        self._coordinators = coordinators

    def catch_up_if_near(self) -> bool:
        """Return whether it is current, after what little was left to do."""
        if self._following and 0 < len(self._stale) <= AT_ONCE_MAX:
            self.advance()
        return self.current

    def advance(self) -> None:
        """Derive some of what has changed. Only the last of it makes a version, so each is of one revision."""
        for _ in range(min(AT_ONCE_MAX, len(self._stale))):
            key, _ = self._stale.popitem()
            self.log.put(derive_entry(self._view, key, self._domain, self._coordinators))
        if not self._stale:
            self.log.publish()
            self._revision = self._view.revision
