"""Compute the difference between two endpoint lists, so that a watching client receives only the changes.

Applying the changes to the previous list always produces the current list, even if intermediate states were skipped. A
slow watcher therefore receives only the latest state.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cloudless.core.network.service_discovery.endpoints import Endpoint

Key = tuple[str, str]


@dataclass(frozen=True, slots=True)
class EndpointChanges:
    """The difference between two sets of endpoints.

    `put` holds the new and changed endpoints, best first. `gone` holds the keys of the removed endpoints.
    """

    put: tuple[Endpoint, ...] = ()
    gone: tuple[Key, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.put or self.gone)

    def fold(self, previous: Mapping[Key, Endpoint]) -> dict[Key, Endpoint]:
        """Return the endpoints that result from applying these changes to `previous`."""
        remaining = {key: endpoint for key, endpoint in previous.items() if key not in self.gone}
        return remaining | {endpoint.key: endpoint for endpoint in self.put}


def compare_endpoints(previous: Mapping[Key, Endpoint], latest: Iterable[Endpoint]) -> EndpointChanges:
    """Return the changes that turn the `previous` endpoints into the `latest` endpoints."""
    current = {endpoint.key: endpoint for endpoint in latest}
    put = tuple(endpoint for key, endpoint in current.items() if previous.get(key) != endpoint)
    return EndpointChanges(put, tuple(sorted(previous.keys() - current.keys())))
