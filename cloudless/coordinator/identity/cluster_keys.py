"""Fetch missing cluster keys and delete obsolete keys during a cluster key rotation.

Every coordinator runs this loop and fetches keys from the other coordinators over mutual TLS. A fetched key is verified
against its name, which is a hash of the key and is stored in the cluster state.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from loguru import logger

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.coordinator.cluster.peers.one_shot_rpc import call_service_once
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.core.identity.key_rotation import find_active_coordinator, obsolete_keys, required_keys
from cloudless.core.keys import Kind
from cloudless.core.state import Applied, View
from cloudless.errors import CloudlessError
from cloudless.ports import Clock
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1.identity_pb2_grpc import IdentityServiceStub

CHECK_PERIOD_S = 30.0
FETCH_RETRY_PAUSE_S = 1.0
FETCH_TIMEOUT_S = 3.0

FetchKey = Callable[[str, str], Awaitable[bytes]]
"""A function that fetches a cluster key by name from the coordinator at an address. Raises CloudlessError."""


def fetch_over_grpc(dialler: Dialer) -> FetchKey:
    async def fetch(address: str, name: str) -> bytes:
        request = pb.FetchClusterKeyRequest(name=name)
        answer = await call_service_once(
            dialler,
            address,
            IdentityServiceStub,
            lambda stub: stub.FetchClusterKey(request, timeout=FETCH_TIMEOUT_S),
        )
        return bytes(answer.cluster_key)

    return fetch


class ClusterKeySync:
    """Keeps the local cluster keys in sync with the keys that the state refers to. Start `run` if TLS is enabled."""

    def __init__(self, own_id: str, view: View, issuer: Issuer, fetch: FetchKey, clock: Clock) -> None:
        self._own_id = own_id
        self._view = view
        self._issuer = issuer
        self._fetch = fetch
        self._clock = clock
        self._changed = asyncio.Event()

    def on_applied(self, applied: Applied) -> None:
        """Trigger a synchronization of the cluster keys when a certificate authority or the key rotation record
        changes.
        """
        if not applied.kinds.isdisjoint((Kind.AUTHORITY, Kind.KEY_ROTATION)):
            self._changed.set()

    async def run(self) -> None:
        """Fetch missing cluster keys and delete obsolete keys until canceled."""
        while True:
            self._changed.clear()
            pause_s = CHECK_PERIOD_S
            try:
                if await self._fetch_missing():
                    pause_s = FETCH_RETRY_PAUSE_S
                await self._delete_obsolete_keys()
            except (CloudlessError, OSError) as error:
                logger.warning("cannot update the cluster keys on disk: {}", error)
                pause_s = FETCH_RETRY_PAUSE_S
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._changed.wait()

    async def _fetch_missing(self) -> set[str]:
        """Fetch the missing cluster keys, and return the names of the keys that could not be fetched.

        Raises Unavailable, BadCredentials or OSError.
        """
        missing = set(required_keys(self._view) - set(self._issuer.key_names()))
        for name in sorted(missing):
            key = await self._fetch_from_peers(name)
            if key is not None:
                await self._issuer.add_key(key)
                missing.discard(name)
                logger.info("fetched and stored cluster key {}", name)
        return missing

    async def _fetch_from_peers(self, name: str) -> ClusterKey | None:
        for address in self._addresses(name):
            try:
                key = ClusterKey(await self._fetch(address, name))
            except CloudlessError as error:
                logger.debug("cannot fetch cluster key {} from the coordinator at {}: {}", name, address, error)
                continue
            if key.name == name:
                return key
            logger.warning(
                "the coordinator at {} returned a key that does not match the requested cluster key {}", address, name
            )
        return None

    def _addresses(self, name: str) -> list[str]:
        """Return the addresses of the other coordinators. Coordinators that report having the cluster key `name` come
        first.
        """
        others = []
        for record in self._view.coordinators.values():
            identity = find_active_coordinator(self._view, record.id)
            if record.id != self._own_id and record.api_address and identity is not None:
                others.append((name not in identity.record.cluster_keys, record.id, record.api_address))
        return [address for _, _, address in sorted(others)]

    async def _delete_obsolete_keys(self) -> None:
        obsolete = obsolete_keys(self._view, self._issuer.key_names(), self._clock.wall_ms())
        if obsolete:
            await self._issuer.drop_keys(obsolete)
            logger.info("deleted obsolete cluster key {}", ", ".join(sorted(obsolete)))
