"""Back up the state of a real etcd member, and restore it as a recovery on a new host does."""

import asyncio
import hashlib
from unittest.mock import AsyncMock

from cloudless.adapters.etcd_process.supervisor import MemberSupervisor
from cloudless.adapters.pki.cluster_key_store import Vault
from cloudless.adapters.state_backups.file_format import write_backup
from cloudless.adapters.state_backups.identity_files import collect_parts
from cloudless.cli.local_admin.state_restore import restore_state
from cloudless.core.backups.state import STATE, Manifest, Part
from cloudless.offline.backup_restore import RestoreTarget
from cloudless.offline.target_restore import DownloadedState
from cloudless.offline.temporary_etcd import NO_PEER_URL
from cloudless.ports import Put, Txn
from cloudless.rpc.codec import encode_record
from tests.integration.etcd_fixture import build_config
from tests.processes.etcd_client import open_store
from tests.waiting import DEADLINE_S


async def back_up(key_material, records, binary, datadirs, tmp_path, monkeypatch):
    """Return a function that restores the backup into `tmp_path / "new"` and returns the resulting keys."""
    config = build_config(datadirs("c1"))
    supervisor = MemberSupervisor(binary, config, datadirs("c1"))
    await supervisor.start()
    await supervisor.wait_ready(DEADLINE_S)
    store = await open_store(config.client_url)
    writes = tuple(Put(key, encode_record(record)) for key, record in records.items())
    await store.txn(Txn(then=writes), timeout_s=DEADLINE_S)
    Vault(tmp_path / "keys").save(key_material)
    parts = {STATE: b"".join([chunk async for chunk in store.snapshot()]), **collect_parts(tmp_path / "keys")}
    await store.close()
    await supervisor.stop(grace_s=0.0)
    manifest = Manifest(
        cluster_id="shop", etcd_cluster_id="9", revision=2, state_digest="", created_at_ms=1, created_by="c1",
        cloudless_version="0.12.0", etcd_version=str(binary.version),
        parts=tuple(
            Part(name=name, size_bytes=len(raw), sha256=hashlib.sha256(raw).hexdigest()) for name, raw in parts.items()
        ),
    )  # fmt: skip
    state = DownloadedState(tmp_path / "backup", manifest, "offsite", free_ports=False)
    write_backup(state.path, manifest, parts.values(), None)
    monkeypatch.setattr("cloudless.offline.backup_restore.verify_snapshot", AsyncMock())

    async def run(*, drill):
        target = RestoreTarget(data_dir=tmp_path / "new", node_id="h1", peer_url=NO_PEER_URL)
        await asyncio.to_thread(restore_state, state, ("h1",), target, binary, drill=drill)
        return Vault(tmp_path / "new/identity").load()

    return run
