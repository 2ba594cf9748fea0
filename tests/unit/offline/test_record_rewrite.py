"""A restore raises an old feature level, and never lowers one."""

import pytest

from cloudless.core import keys
from cloudless.core.model import ClusterRecord
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL
from cloudless.offline.record_rewrite import raise_feature_level
from cloudless.ports import Put, Txn
from cloudless.rpc.codec import decode_record, encode_record
from tests.harness.memory_store import MemoryStore


@pytest.mark.parametrize(("stored", "restored"), [("0.1", OLDEST_SUPPORTED_LEVEL), ("1.4", "1.4")])
async def test_the_restored_level_is_at_least_the_oldest_supported_level(stored, restored):
    store = MemoryStore(lambda: 0.0)
    put = Put(keys.CLUSTER, encode_record(ClusterRecord(id="c", feature_level=stored)))
    await store.txn(Txn(then=(put,)), timeout_s=1.0)
    await raise_feature_level(store)
    (kv,) = (await store.read_page(keys.CLUSTER)).kvs
    assert decode_record(keys.parse(kv.key), kv.value) == ClusterRecord(id="c", feature_level=restored)
