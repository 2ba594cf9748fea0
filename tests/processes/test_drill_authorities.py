"""A drill and its original cluster do not trust each other, whereas a real recovery keeps the original CAs."""

import time
from types import SimpleNamespace
from unittest.mock import Mock

import grpc
import pytest

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.grpc.identity_client import PACKAGE, call_identity_service
from cloudless.adapters.pki.cluster_key_store import Vault, generate_key_material
from cloudless.adapters.pki.coordinator_credentials import ensure_coordinator_credentials
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.install import initial_credentials
from cloudless.cli.install.uninstall import find_cluster_context
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile
from cloudless.core import keys
from cloudless.errors import DataDirInUse, Unavailable
from cloudless.offline.temporary_etcd import run_temporary_etcd
from cloudless.rpc.codec import encode_record
from cloudless.rpc.v1.identity_pb2 import GetCaRequest, GetCaResponse
from tests.processes.state_backup import back_up

pytestmark = pytest.mark.integration

NOW_MS = int(time.time() * 1000)
ORIGINAL = generate_key_material("shop", NOW_MS)


@pytest.fixture
async def restore(binary, datadirs, tmp_path, monkeypatch):
    records = {keys.authority(record.id): record for record in ORIGINAL.records}
    return await back_up(ORIGINAL, records, binary, datadirs, tmp_path, monkeypatch)


def issue(key_material, directory):
    return ensure_coordinator_credentials(key_material, "h1", IdentityDir(directory), NOW_MS)


async def connect(client, coordinator):
    """Call a server that accepts every client, so that only the client's own verification can fail."""
    handlers = {"GetCa": grpc.unary_unary_rpc_method_handler(lambda *_: b"")}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler(f"{PACKAGE}IdentityService", handlers)])
    tls = grpc.ssl_server_credentials([(coordinator.key_pem, coordinator.chain_pem)])
    address = f"127.0.0.1:{server.add_secure_port('127.0.0.1:0', tls)}"
    await server.start()
    try:
        await call_identity_service(address, "GetCa", GetCaRequest(), GetCaResponse, client.roots_pem, client)
    finally:
        await server.stop(None)


async def test_a_drill_has_its_own_authorities_even_after_an_interruption(restore, binary, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("cloudless.offline.member_rebuild.write_ready", Mock(side_effect=InterruptedError))
        with pytest.raises(InterruptedError):
            await restore(drill=True)
    restored = await restore(drill=True)
    assert restored.cluster_key.raw == ORIGINAL.cluster_key.raw
    for old, new in zip(ORIGINAL.records, restored.records, strict=True):
        assert restored.open(new).record.pin != old.pin
        assert (new.id, new.endorsements) == (old.id, ())
    async with run_temporary_etcd(binary, DataDir(tmp_path / "new").etcd_dir, name="h1") as store:
        page = await store.read_page(keys.AUTHORITIES, start_after="", limit=10)
    assert [kv.value for kv in page.kvs] == [encode_record(record) for record in restored.records]

    production, drill = issue(ORIGINAL, tmp_path / "production"), issue(restored, tmp_path / "drill")
    await connect(drill, drill)
    for client, coordinator in ((production, drill), (drill, production)):
        with pytest.raises(Unavailable):
            await connect(client, coordinator)


async def test_a_real_recovery_keeps_the_authorities(restore):
    assert (await restore(drill=False)).records == ORIGINAL.records


async def test_a_drill_does_not_overwrite_the_keys_of_another_cluster(restore, tmp_path):
    other, vault = generate_key_material("other", NOW_MS), Vault(tmp_path / "new/identity")
    vault.save(other)
    with pytest.raises(DataDirInUse, match="another cluster"):
        await restore(drill=True)
    assert vault.load().records == other.records


@pytest.mark.parametrize("drill", [True, False])
def test_a_drill_host_ignores_a_leftover_production_context(drill, tmp_path, monkeypatch):
    monkeypatch.setattr("cloudless.client.identity.contexts.config_dir", lambda _: tmp_path / "config")
    monkeypatch.setattr(initial_credentials, "create_first_token", Mock())
    monkeypatch.setattr(initial_credentials, "sign_in", sign_in := Mock())
    file, leftover = ContextFile(), Context(name="default", coordinators=("127.0.0.1:1",), cluster_id="shop")
    file.save(ContextConfig().with_context(leftover, current=True))
    issue(ORIGINAL, file.identity_path("default"))
    issue(generate_key_material("shop", NOW_MS) if drill else ORIGINAL, tmp_path / "identity")
    settings = SimpleNamespace(
        identity_dir=tmp_path / "identity", node_id="h1", advertise_address="127.0.0.1:1", join_addresses=(),
        enrol_address="127.0.0.1:2", enrol_addresses=(),
    )  # fmt: skip
    assert find_cluster_context(settings) == (None if drill else leftover)
    initial_credentials.sign_in_locally(settings, "root")
    assert [call.args[1].name for call in sign_in.call_args_list] == (["h1"] if drill else [])
