"""Rewrite the records of a restored store that no coordinator uses yet."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import ClusterRecord, Record
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL, has_reached
from cloudless.ports import Delete, Put, Store, Txn
from cloudless.rpc.codec import Malformed, decode_record, encode_record

_PAGE_SIZE = 500
_WRITE_TIMEOUT_S = 10.0


async def rewrite_records(store: Store, prefix: str, rewrite: Callable[[keys.Key, Record], Record | None]) -> None:
    """Replace each record under `prefix` with the result of `rewrite`, or delete the record if the result is None.

    Unknown keys and unreadable records are left unchanged.
    """
    async for key, parsed, record in _read_records(store, prefix):
        if (rewritten := rewrite(parsed, record)) != record:
            operation = Delete(key) if rewritten is None else Put(key, encode_record(rewritten))
            await store.txn(Txn(then=(operation,)), timeout_s=_WRITE_TIMEOUT_S)


async def raise_feature_level(store: Store) -> None:
    """Raise the state of an old backup to the oldest supported feature level. A higher level is kept."""

    def raise_level(_: keys.Key, record: Record) -> Record:
        if isinstance(record, ClusterRecord) and not has_reached(record.feature_level, OLDEST_SUPPORTED_LEVEL):
            return replace(record, feature_level=OLDEST_SUPPORTED_LEVEL)
        return record

    await rewrite_records(store, keys.CLUSTER, raise_level)


async def _read_records(store: Store, prefix: str) -> AsyncIterator[tuple[str, keys.Key, Record]]:
    last_key = ""
    while (page := await store.read_page(prefix, start_after=last_key, limit=_PAGE_SIZE)).kvs:
        for kv in page.kvs:
            if (parsed := keys.parse(kv.key)) is not None:
                with suppress(Malformed):
                    yield kv.key, parsed, decode_record(parsed, kv.value)
        last_key = page.kvs[-1].key
