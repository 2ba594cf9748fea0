"""Register this coordinator's address and version in etcd. The record is attached to a lease, so it expires if the
coordinator fails.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable

from loguru import logger

from cloudless import __version__
from cloudless.adapters.etcd.admin_client import EtcdAdmin
from cloudless.core import keys
from cloudless.core.cluster.seeds.addresses import reachable_at
from cloudless.core.model import CoordinatorRecord
from cloudless.errors import CloudlessError, LeaseLost
from cloudless.ports import Clock, Put, Store, Txn
from cloudless.rpc.codec import encode_record
from cloudless.settings import CoordinatorSettings

WRITE_TIMEOUT_S = 2.0
RETRY_PAUSE_S = 0.1


async def register(
    store: Store,
    clock: Clock,
    describe: Callable[[], Awaitable[CoordinatorRecord]],
    lease_id: int,
    *,
    is_held: Callable[[], bool],
) -> None:
    """Register this coordinator in etcd. `describe` returns the record to write. A failed write is retried for as long
    as the lease is held.

    There is no retry limit, because other coordinators do not connect to an unregistered coordinator. Raises LeaseLost.
    """
    while is_held():
        try:
            record = await describe()
            put = Put(keys.coordinator(record.id), encode_record(record), lease_id)
            await store.txn(Txn(then=(put,)), timeout_s=WRITE_TIMEOUT_S)
            return
        except LeaseLost:
            raise
        except CloudlessError as error:
            logger.debug("cannot register this coordinator yet: {}", error)
            await clock.sleep(RETRY_PAUSE_S)


async def build_coordinator_record(
    settings: CoordinatorSettings, admin: EtcdAdmin, etcd_version: str, started_ms: int
) -> CoordinatorRecord:
    status = await admin.status()
    advertised = settings.advertise_address
    return CoordinatorRecord(
        id=settings.node_id,
        api_address=advertised,
        http_address=reachable_at(settings.http_address, advertised),
        metrics_address=reachable_at(settings.metrics_address, advertised),
        raft_address=settings.raft_address,
        member_id=status.member_id,
        version=__version__,
        etcd_version=etcd_version,
        pid=os.getpid(),
        started_at_ms=started_ms,
    )
