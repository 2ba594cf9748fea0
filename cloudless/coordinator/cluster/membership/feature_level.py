"""Verify that this coordinator's version is compatible with the cluster's feature level.

The check runs at startup and again whenever the level changes. The startup check prevents an incompatible version from
serving, leading or writing. The later checks stop a coordinator that was compatible when it started, either because the
level has been raised or because several versions bootstrapped the cluster together.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import ClusterRecord
from cloudless.core.state import Applied
from cloudless.core.versions import find_version_conflict
from cloudless.errors import CloudlessError, VersionRefused
from cloudless.ports import Page, Store
from cloudless.rpc.codec import Malformed, decode_record

READ_TIMEOUT_S = 1.0
RETRY_PAUSE_S = 0.2


def check_compatible(version: str, level: str) -> None:
    """Raise VersionRefused if `version` is incompatible with feature level `level`."""
    incompatibility = find_version_conflict(version, level)
    if incompatibility is not None:
        raise VersionRefused(incompatibility.reason, hint=incompatibility.hint)


async def require_compatible_version(store: Store, version: str, log_wait: Callable[[str], None]) -> None:
    """Raise VersionRefused if `version` is incompatible with the cluster's current feature level. The feature level is
    fetched with a linearizable read.

    `log_wait` is called with the reason while the store is unavailable. Any version is accepted if the cluster record
    does not exist yet or cannot be decoded.
    """
    for kv in (await _read(store, log_wait)).kvs:
        try:
            record = decode_record(keys.Key(Kind.CLUSTER, ()), kv.value)
        except Malformed:  # the record is quarantined and reported like any other malformed record
            continue
        assert isinstance(record, ClusterRecord)
        check_compatible(version, record.feature_level)


async def _read(store: Store, log_wait: Callable[[str], None]) -> Page:
    while True:
        try:
            return await store.read_page(keys.CLUSTER, limit=1, timeout_s=READ_TIMEOUT_S)
        except CloudlessError as error:
            log_wait(f"waiting for etcd in order to read the cluster's feature level: {error.message}")
            await asyncio.sleep(RETRY_PAUSE_S)


async def watch_feature_level(replica: Replica, version: str) -> None:
    """Watch the feature level, and raise VersionRefused as soon as it becomes incompatible with `version`."""
    changed = asyncio.Event()

    def on_applied(applied: Applied) -> None:
        if Kind.CLUSTER in applied.kinds:
            changed.set()

    stop_listening = replica.listen(on_applied)
    try:
        while True:
            await changed.wait()
            changed.clear()
            cluster = replica.machine.cluster
            check_compatible(version, cluster.feature_level if cluster else "")
    finally:
        stop_listening()
