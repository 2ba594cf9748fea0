"""Find the addresses at which a new client can enroll in the cluster.

The endpoints are either configured explicitly or derived from the coordinator seeds. Seeds point to the coordinator
API, and enrollment uses a different port on the same hosts. This also applies to DNS and SRV seeds, because the port in
an SRV record is the API port.
"""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.adapters.seeds.dns_lookup import Lookup
from cloudless.adapters.seeds.seed_resolver import SeedResolver
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.cluster.seeds.seeds import parse_seed
from cloudless.ports import Clock


class EnrollmentAddresses:
    """Resolves the addresses of the enrollment endpoints.

    `configured` contains the seeds of the enrollment endpoints. If it is empty, the hosts of the `coordinators` seeds
    are used with `port`.
    """

    def __init__(
        self, configured: Sequence[str], coordinators: Sequence[str], port: int, lookup: Lookup, clock: Clock
    ) -> None:
        self._port = 0 if configured else port
        self._seeds = SeedResolver([parse_seed(text) for text in configured or coordinators], lookup, clock)

    def current(self) -> list[str]:
        """Return the cached addresses at which a new client can enroll in the cluster. No DNS lookup is performed."""
        addresses = [endpoint.address for endpoint in self._seeds.current()]
        if not self._port:
            return addresses
        return list(dict.fromkeys(join_address(split_address(address)[0], self._port) for address in addresses))

    async def find(self) -> list[str]:
        """Refresh expired DNS cache entries, and return the addresses at which a new client can enroll in the cluster.
        This takes at most a few seconds.
        """
        await self._seeds.refresh()
        return self.current()
