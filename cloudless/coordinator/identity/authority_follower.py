"""Follow CA and cluster key rotations on a coordinator that cannot read the cluster state, such as a spare."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from loguru import logger

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.pki.cluster_key_store import KeyMaterial, Vault, read_handover
from cloudless.coordinator.cluster.peers.one_shot_rpc import call_service_once
from cloudless.errors import CloudlessError
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1.identity_pb2_grpc import IdentityServiceStub

FETCH_TIMEOUT_S = 3.0

ListPeers = Callable[[], Awaitable[Sequence[str]]]


async def refresh_key_material(vault: Vault, dialer: Dialer, list_peers: ListPeers, own: KeyMaterial) -> KeyMaterial:
    """Store and return the current CAs and cluster key, or return `own` if no voter responds. Raises OSError."""
    for address in await list_peers():
        try:
            response = await call_service_once(
                dialer,
                address,
                IdentityServiceStub,
                lambda stub: stub.FetchClusterKey(pb.FetchClusterKeyRequest(handover=True), timeout=FETCH_TIMEOUT_S),
            )
        except CloudlessError as error:
            logger.debug("cannot fetch the certificate authorities from the coordinator at {}: {}", address, error)
            continue
        return _store(vault, own, read_handover(response.handover, own.cluster_id))
    return own


def _store(vault: Vault, own: KeyMaterial, received: KeyMaterial) -> KeyMaterial:
    """Earlier keys are kept, because a crash during the save leaves the records that they encrypt."""
    if received.records == own.records:
        return own
    received = replace(received, other_keys=tuple(key for key in own.keys if key.name != received.cluster_key.name))
    vault.save(received)
    logger.info("received the certificate authorities {}", ", ".join(record.id for record in received.records))
    return received
