"""Cache the addresses of a cluster's coordinators. The cluster includes these addresses in its responses.

The cache lets commands work even if the coordinator used for sign-in no longer exists. The addresses that the user
entered stay in `contexts.json`, so the cache file can be deleted at any time. It is valid only for the cluster and
addresses that it was created for.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from cloudless.adapters.host.durable_files import write_durably
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.core.cluster.seeds.grpc_address_metadata import EMPTY_FINGERPRINT, decode_addresses, fingerprint

KNOWN_MAX = 32


@dataclass(frozen=True, slots=True)
class CoordinatorAddresses:
    """The cached addresses of a cluster's coordinators.

    `advertised` maps each ID to the address that the cluster reported. `observed` maps an ID to the address at which
    the coordinator actually responded, if that differs. `last` is the ID of the coordinator that responded last.
    `known_as` is the fingerprint of the last reported list.
    """

    advertised: Mapping[str, str] = field(default_factory=dict)
    observed: Mapping[str, str] = field(default_factory=dict)
    last: str = ""
    known_as: str = EMPTY_FINGERPRINT

    def with_advertised(self, advertised: Mapping[str, str], known_as: str) -> CoordinatorAddresses:
        """Return a copy of this cache with the coordinator addresses that the cluster advertises.

        `advertised` lists all coordinators, with "" for an unknown address.
        """
        updated = {id: address or self.advertised.get(id, "") for id, address in list(advertised.items())[:KNOWN_MAX]}
        observed = {
            id: at for id, at in self.observed.items() if id in updated and self.advertised.get(id, "") == updated[id]
        }
        return replace(self, advertised=updated, observed=observed, known_as=known_as)

    def with_observed(self, id: str, address: str) -> CoordinatorAddresses:
        """Return a copy of this cache that records `address` as a working address of coordinator `id`."""
        if not id or (self.advertised and id not in self.advertised):
            return self
        observed = {other: at for other, at in self.observed.items() if other != id and at != address}
        return replace(
            self, observed=observed if self.advertised.get(id) == address else {**observed, id: address}, last=id
        )

    def addresses(self, given: Iterable[str]) -> tuple[str, ...]:
        """Return the cached coordinator addresses in order of preference.

        There is one cached address per coordinator, and the coordinator that responded most recently comes first. The
        remaining `given` addresses come last.
        """
        ids = sorted({*self.advertised, *self.observed}, key=lambda id: (id != self.last, id))
        cached = [self.observed.get(id) or self.advertised.get(id, "") for id in ids]
        return tuple(dict.fromkeys(address for address in (*cached, *given) if address))

    def fallbacks(self, addresses: Iterable[str]) -> tuple[str, ...]:
        """Return additional coordinator addresses to try if the given `addresses` fail. These are the other addresses
        that the cluster advertises.

        They serve as fallbacks if a cached address stops working, for example because a tunnel was closed.
        """
        excluded = set(addresses)
        return tuple(sorted({address for address in self.advertised.values() if address and address not in excluded}))


class KnownCoordinators:
    """The on-disk coordinator cache of one context. Read and write errors are treated as a cache miss."""

    def __init__(self, file: ContextFile, context: Context) -> None:
        self._path = file.coordinator_cache_file(context.name)
        self._cache_key = [context.cluster_id, *context.coordinators]
        self.directory = self._load()

    @property
    def known_as(self) -> str:
        return self.directory.known_as

    def record_response(self, address: str, coordinator_id: str, text: str) -> None:
        """Record that a coordinator responded at `address`. `text` is its coordinator list, or "" if unchanged."""
        updated = self.directory.with_advertised(decode_addresses(text), fingerprint(text)) if text else self.directory
        updated = updated.with_observed(coordinator_id, address)
        if updated != self.directory:
            self.directory = updated
            self._save()

    def _load(self) -> CoordinatorAddresses:
        try:
            plain = json.loads(self._path.read_text(encoding="utf-8"))
            if plain["madeFor"] != self._cache_key:
                return CoordinatorAddresses()
            advertised, observed = ({str(id): str(at) for id, at in plain[key].items()} for key in ("told", "met"))
            return CoordinatorAddresses(advertised, observed, str(plain["last"]), str(plain["knownAs"]))
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            return CoordinatorAddresses()

    def _save(self) -> None:
        directory = self.directory
        plain = {
            "madeFor": self._cache_key,
            "told": dict(directory.advertised),
            "met": dict(directory.observed),
            "last": directory.last,
            "knownAs": directory.known_as,
        }
        with contextlib.suppress(OSError):
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_durably(self._path, json.dumps(plain, indent=1) + "\n")


def list_known_addresses(file: ContextFile, context: Context) -> tuple[str, ...]:
    """Return the cached addresses, followed by those that the user entered, whose servers may no longer exist."""
    return KnownCoordinators(file, context).directory.addresses(context.coordinators)
