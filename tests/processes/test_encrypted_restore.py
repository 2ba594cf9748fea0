"""Encrypted fields survive a key rotation, a backup and a recovery on a new host."""

import pytest

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.core import keys
from cloudless.offline.temporary_etcd import run_temporary_etcd
from cloudless.rpc.codec import decode_record
from tests.encrypted_records import EncryptedRecords
from tests.processes.state_backup import back_up

pytestmark = pytest.mark.integration


async def test_every_encrypted_field_is_decryptable_after_a_restore(binary, datadirs, tmp_path, monkeypatch):
    cluster = EncryptedRecords()
    cluster.rotate_key(tmp_path / "rotation")
    restore = await back_up(cluster.key_material, cluster.records, binary, datadirs, tmp_path, monkeypatch)
    key_material = await restore(drill=False)
    async with run_temporary_etcd(binary, DataDir(tmp_path / "new").etcd_dir, name="h1") as store:
        page = await store.read_page(keys.PREFIX, limit=1000)
    records = {kv.key: decode_record(keys.parse(kv.key), kv.value) for kv in page.kvs}
    cluster.assert_decryptable(records, key_material.cluster_key)
