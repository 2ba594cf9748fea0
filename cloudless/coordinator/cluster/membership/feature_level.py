"""Verify that this coordinator's version is compatible with the cluster's feature level, and raise an old level.

The check runs at startup and again whenever the level changes. The startup check prevents an incompatible version from
serving, leading or writing. The later checks stop a coordinator that was compatible when it started, either because the
level has been raised or because several versions bootstrapped the cluster together.

If the stored level is below the oldest supported level, startup waits until every member runs a later release, and
then raises the level. A member of the oldest supported release may still be serving at the old level. While it
waits, the coordinator does not register, campaign, write or serve. Its etcd member keeps voting, so older coordinators
that still run keep their quorum, and the older version can start on this data again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from loguru import logger

from cloudless.adapters.etcd.admin_client import EtcdAdmin
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import ClusterRecord, JoinRecord
from cloudless.core.state import Applied
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL, find_version_conflict, has_reached, is_past_oldest_level
from cloudless.errors import CloudlessError, NoSpace, VersionRefused
from cloudless.ports import Compare, Put, Relation, Store, Target, Txn
from cloudless.rpc.codec import Malformed, decode_record, encode_record
from cloudless.rpc.v1.cluster_pb2 import GetFormationResponse

READ_TIMEOUT_S = 1.0
WRITE_TIMEOUT_S = 5.0
RETRY_PAUSE_S = 0.2
MEMBER_POLL_S = 1.0
JOINS_MAX = 100

QueryPeers = Callable[[Sequence[str]], Awaitable[Sequence[GetFormationResponse]]]
"""Query the cluster's known coordinators and the given API addresses. Those that do not respond are omitted."""


def check_compatible(version: str, level: str) -> None:
    """Raise VersionRefused if `version` is incompatible with feature level `level`."""
    incompatibility = find_version_conflict(version, level)
    if incompatibility is not None:
        raise VersionRefused(incompatibility.reason, hint=incompatibility.hint)


class StartupLevelCheck:
    """The check of the feature level at startup. `log_wait` is called with the reason whenever it has to wait."""

    def __init__(
        self, store: Store, admin: EtcdAdmin, own_id: str, query_peers: QueryPeers, log_wait: Callable[[str], None]
    ) -> None:
        self._store = store
        self._admin = admin
        self._own_id = own_id
        self._query_peers = query_peers
        self._log_wait = log_wait

    async def run(self, version: str) -> None:
        """Return once the cluster is at a supported level. Raises VersionRefused if `version` is too old for it.

        Any version is accepted if the cluster record does not exist yet or cannot be decoded.
        """
        while True:
            try:
                if await self._check(version):
                    return
            except VersionRefused:
                raise
            except CloudlessError as error:
                self._log_wait(f"waiting for etcd in order to check the cluster's feature level: {error.message}")
                await asyncio.sleep(RETRY_PAUSE_S)

    async def _check(self, version: str) -> bool:
        page = await self._store.read_page(keys.CLUSTER, limit=1, timeout_s=READ_TIMEOUT_S)
        if not page.kvs:
            return True
        try:
            record = decode_record(keys.Key(Kind.CLUSTER, ()), page.kvs[0].value)
        except Malformed:  # the record is quarantined and reported like any other malformed record
            return True
        assert isinstance(record, ClusterRecord)
        check_compatible(version, record.feature_level)
        if has_reached(record.feature_level, OLDEST_SUPPORTED_LEVEL):
            return True
        if blockers := await self._list_blocking_members():
            self._log_wait(_describe_wait(record.feature_level, blockers))
            await asyncio.sleep(MEMBER_POLL_S)
        else:
            await self._raise_level(record, page.kvs[0].mod_revision)
        return False

    async def _list_blocking_members(self) -> list[str]:
        """Describe the members that may serve at the old level. A spare counts, because it can become a voter."""
        members = await self._admin.members()
        names = {member.name for member in members} - {"", self._own_id}  # An unnamed member has never started.
        if not names:
            return []
        responses = await self._query_peers(await self._read_spare_addresses())
        versions = {response.node_id: response.version for response in responses}
        return [fault for name in sorted(names) if (fault := _describe_member(name, versions))]

    async def _read_spare_addresses(self) -> list[str]:
        prefix = Kind.JOIN.declaration.prefix
        page = await self._store.read_page(prefix, limit=JOINS_MAX, timeout_s=READ_TIMEOUT_S)
        addresses = []
        for kv in page.kvs:
            with suppress(Malformed):
                if (key := keys.parse(kv.key)) and isinstance(record := decode_record(key, kv.value), JoinRecord):
                    addresses.append(record.api_address)
        return addresses

    async def _raise_level(self, record: ClusterRecord, mod_revision: int) -> None:
        raised = replace(record, feature_level=OLDEST_SUPPORTED_LEVEL)
        unchanged = Compare(keys.CLUSTER, Target.MOD, Relation.EQUAL, mod_revision)
        txn = Txn(compares=(unchanged,), then=(Put(keys.CLUSTER, encode_record(raised)),))
        try:
            result = await self._store.txn(txn, timeout_s=WRITE_TIMEOUT_S)
        except NoSpace:
            await self._clear_space_alarms()
            return
        if result.succeeded:
            logger.warning("raised the feature level from {} to {}", record.feature_level, raised.feature_level)

    async def _clear_space_alarms(self) -> None:
        """No coordinator serves yet, so nothing else clears the alarms. etcd raises them again if it is still full."""
        self._log_wait(
            "cannot raise the feature level, because etcd is full; increase CLOUDLESS_ETCD_QUOTA_MB on all "
            "coordinators, and restart them"
        )
        for alarm in await self._admin.alarms():
            if alarm.kind == "NOSPACE":
                await self._admin.disarm(alarm)
        await asyncio.sleep(MEMBER_POLL_S)


def _describe_member(name: str, versions: Mapping[str, str]) -> str:
    if name not in versions:
        return f"{name} does not respond"
    if is_past_oldest_level(versions[name]):
        return ""
    return f"{name} runs {versions[name] or 'an older version'}"


def _describe_wait(level: str, blockers: Sequence[str]) -> str:
    return (
        f"the data is at feature level {level}, so this coordinator waits until every member runs a version after "
        f"{OLDEST_SUPPORTED_LEVEL}: {', '.join(blockers)}. If the cluster was stopped, start this version on "
        f"those hosts. If it is running, install the previous version here again, and finish the upgrade to "
        f"{OLDEST_SUPPORTED_LEVEL} first. See docs/guides/upgrade.md"
    )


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
