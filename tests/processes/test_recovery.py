"""What one survivor's log holds is all there after a rebuilding, also what it did not know to be committed."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from cloudless.adapters.etcd.store import EtcdStore
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import DataState, Marker, MarkerState, classify_data
from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.adapters.etcd_process.supervisor import MemberSupervisor
from cloudless.adapters.etcd_process.wal import last_index
from cloudless.adapters.etcd_process.wal_recovery import crc32c, find_log_end
from cloudless.adapters.pki.cluster_key_store import generate_key_material
from cloudless.cli.main import cli
from cloudless.cli.options import confirmation
from cloudless.core import keys
from cloudless.core.model import DnsZone
from cloudless.errors import CommitUncertain, RecoveryRefused
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.offline.etcdutl import REVISION_BUMP
from cloudless.offline.member_rebuild import RebuildPlan, find_ready, finish, rebuild_dir, write_ready
from cloudless.offline.quorum_recovery import inspect_survivor, rebuild_from_survivor
from cloudless.offline.temporary_etcd import run_temporary_etcd
from cloudless.ports import Get, GetResult, Put, Txn
from cloudless.rpc.codec import decode_record
from tests.free_ports import free_ports
from tests.integration.etcd_fixture import build_config, freeze, until
from tests.processes.etcd_client import open_admin, open_store
from tests.processes.state_backup import back_up
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.integration

NAMES = ("c1", "c2", "c3")


def key(number: int | str) -> str:
    return f"{keys.PREFIX}nodes/n{number}/spec"


async def put(store: EtcdStore, number: int | str) -> int:
    return (await store.txn(Txn(then=(Put(key(number), b"value"),)), timeout_s=DEADLINE_S)).revision


async def held(store: EtcdStore, *names: str) -> list[bool]:
    result = await store.txn(Txn(then=tuple(Get(name) for name in names)), timeout_s=DEADLINE_S)
    return [isinstance(got, GetResult) and got.kv is not None for got in result.results]


def mark(datadir: DataDir, name: str, cluster_id: str = "beef") -> None:
    """Write the marker of a voter, as its coordinator would have."""
    Marker(
        state=MarkerState.BOOTSTRAPPED, node_id=name, member_id="1", cluster_id=cluster_id,
        initial_cluster=tuple((other, f"http://{other}") for other in NAMES),
    ).write(datadir.marker)  # fmt: skip
    LogProgress(peer_url="http://127.0.0.1:1", addresses={"c2": "c2:8080"}).write(datadir.progress)


async def three_members(
    binary: EtcdBinary, datadirs: Callable[[str], DataDir]
) -> dict[str, tuple[DataDir, MemberSupervisor, str]]:
    # Patient, so that the leader leads on for a while after its followers are gone.
    patience = {"heartbeat_ms": 100, "election_ms": 3000}
    configs = {name: build_config(datadirs(name), name, **patience) for name in NAMES}
    peers = tuple((name, config.peer_advertise_url) for name, config in configs.items())
    made = {}
    for name, config in configs.items():
        datadir = datadirs(name)
        supervisor = MemberSupervisor(binary, replace(config, initial_cluster=peers), datadir)
        await supervisor.start()
        made[name] = (datadir, supervisor, config.client_url)
    for _, supervisor, _ in made.values():
        await supervisor.wait_ready(DEADLINE_S)
    return made


async def test_an_entry_that_the_survivor_alone_still_has_is_kept(
    binary: EtcdBinary, datadirs: Callable[[str], DataDir]
) -> None:
    """The leader alone appends it, its followers are dead. In an election won by this log it would be committed."""
    members = await three_members(binary, datadirs)
    stores = {name: await open_store(client_url) for name, (_, _, client_url) in members.items()}
    revisions = [await put(stores["c1"], number) for number in range(20)]
    (leader,) = [name for name in NAMES if await leads(members[name][2])]
    datadir, supervisor, _ = members[leader]
    log = datadir.etcd_dir
    await put(stores[leader], "committed")
    committed_index = last_index(log)
    for name in NAMES:
        pid = members[name][1].state.pid
        if name != leader and pid is not None:
            await freeze(pid)
            os.kill(pid, signal.SIGKILL)
    uncommitted = asyncio.create_task(put(stores[leader], "uncommitted"))
    await until(lambda: last_index(log) > committed_index)
    end = find_log_end(log)
    assert end is not None
    assert end.index > end.commit, "what is to be kept is not known to be committed"
    assert end.index == last_index(log)
    await supervisor.stop(grace_s=0.0)
    with pytest.raises(CommitUncertain):
        await uncommitted
    for store in stores.values():
        await store.close()
    mark(datadir, leader)

    peer_url = f"http://127.0.0.1:{free_ports(1)[0]}"
    found = inspect_survivor(datadir)
    assert found.voters == NAMES
    done = await rebuild_from_survivor(datadir, found, peer_url, binary)
    assert done.aside is not None
    assert last_index(done.aside) == end.index, "the old data are as they were"
    async with run_temporary_etcd(binary, datadir.etcd_dir, name=leader) as store:
        assert await store.current_revision(timeout_s=DEADLINE_S) > REVISION_BUMP + revisions[-1]
        assert all(await held(store, *(key(number) for number in range(20)), key("uncommitted")))
    marker = Marker.read(datadir.marker)
    assert (marker.supersedes, classify_data(datadir)) == (("beef",), DataState.PRESENT)
    assert not rebuild_dir(datadir).exists()


async def leads(client_url: str) -> bool:
    admin = open_admin(client_url)
    try:
        status = await admin.status()
        return status.leader_id == status.member_id
    finally:
        admin.close()


async def test_the_living_of_the_old_cluster_are_forgotten_and_the_rest_keeps_its_revisions(
    binary: EtcdBinary, datadirs: Callable[[str], DataDir]
) -> None:
    datadir = datadirs("c1")
    config = build_config(datadir)
    supervisor = MemberSupervisor(binary, config, datadir)
    await supervisor.start()
    await supervisor.wait_ready(DEADLINE_S)
    store = await open_store(config.client_url)
    lease = await store.grant(600, timeout_s=DEADLINE_S)
    living = (keys.coordinator("c2"), keys.election(7), keys.suspicion(3, "c1"))
    for name in living:
        await store.txn(Txn(then=(Put(name, b"x", lease.id),)), timeout_s=DEADLINE_S)
    revision = await put(store, 1)
    await store.close()
    await supervisor.stop(grace_s=0.0)
    mark(datadir, "c1")
    await rebuild_from_survivor(datadir, inspect_survivor(datadir), "http://127.0.0.1:1", binary)
    async with run_temporary_etcd(binary, datadir.etcd_dir, name="c1") as store:
        assert await held(store, *living, key(1)) == [False, False, False, True]
        page = await store.read_page(keys.NODES)
        assert [kv.mod_revision for kv in page.kvs] == [revision]


@pytest.mark.parametrize("cut_off_after", ["ready", "aside", "moved", "marked"])
async def test_a_crash_at_any_step_is_finished_by_doing_it_again(tmp_path: Path, cut_off_after: str) -> None:
    """Steps of `finish`, done by hand up to one of them; the directories here only bear names."""
    datadir = DataDir(tmp_path / "data")
    (datadir.etcd_dir / "old").mkdir(parents=True)
    (rebuild_dir(datadir) / "etcd" / "new").mkdir(parents=True)
    mark(datadir, "c1")
    rebuilt = RebuildPlan(
        node_id="c1",
        peer_url="http://h:1",
        token="t",
        etcd_version="3.5.30",
        aside="etcd.before-1",
        supersedes=("beef",),
    )
    write_ready(datadir, rebuilt)
    if cut_off_after in ("aside", "moved", "marked"):
        datadir.etcd_dir.rename(datadir.path / rebuilt.aside)
    if cut_off_after in ("moved", "marked"):
        (rebuild_dir(datadir) / "etcd").rename(datadir.etcd_dir)
    if cut_off_after == "marked":
        finish(datadir, rebuilt)
        return
    ready = find_ready(datadir)
    assert ready == rebuilt
    finish(datadir, ready)
    assert (datadir.etcd_dir / "new").exists()
    assert (datadir.path / "etcd.before-1" / "old").exists()
    assert Marker.read(datadir.marker).supersedes == ("beef",)
    assert find_ready(datadir) is None


@pytest.mark.parametrize(
    ("state", "words"),
    [
        (None, "does not contain the data"),
        (MarkerState.BOOTSTRAPPED, "the etcd data is missing"),
        (MarkerState.FORMING, "never finished joining the cluster"),
    ],
)
def test_a_directory_that_is_not_a_survivor_is_rejected_with_a_hint(
    tmp_path: Path, state: MarkerState | None, words: str
) -> None:
    datadir = DataDir(tmp_path / "data")
    if state is not None:
        Marker(state=state, node_id="c1").write(datadir.marker)
    with pytest.raises(RecoveryRefused, match=words) as refused:
        inspect_survivor(datadir)
    assert refused.value.hint


def test_the_checksum_is_castagnolis() -> None:
    assert crc32c(b"123456789") == 0xE3069283
    assert crc32c(b"6789", crc32c(b"12345")) == 0xE3069283


def test_no_log_has_no_end(tmp_path: Path) -> None:
    assert find_log_end(tmp_path) is None


@pytest.mark.parametrize("command", ["recover", "snapshot restore"])
@pytest.mark.parametrize(("answer", "is_paused"), [(None, True), ("n\n", True), ("y\n", False)])
async def test_dns_updates_resume_only_if_a_user_confirms_that_the_original_is_gone(
    binary, datadirs, tmp_path, monkeypatch, command, answer, is_paused
):
    zone_key = keys.dns_zone("example.com")
    records = {zone_key: DnsZone(name="example.com")}
    await back_up(generate_key_material("shop", 1), records, binary, datadirs, tmp_path, monkeypatch)
    monkeypatch.setattr(confirmation, "is_interactive", lambda: answer is not None)
    monkeypatch.setattr("cloudless.cli.local_admin.etcd_binary.find_etcd", lambda: binary)
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path / "config"))
    if command == "recover":
        datadir, arguments = datadirs("c1"), "--yes"
        mark(datadir, "c1")
        datadir.unlock()
    else:
        datadir, arguments = DataDir(tmp_path / "new"), f"{tmp_path}/backup --node-id c1 --no-tls"
    line = f"cluster {command} {arguments} --data-dir {datadir.path} --raft-address 127.0.0.1:1"
    result = await asyncio.to_thread(CliRunner().invoke, cli, line, input=answer)
    assert result.exit_code == 0, (result.output, result.exception)
    assert ("run `cloudless cluster resume`" in result.stdout) == is_paused
    async with run_temporary_etcd(binary, datadir.etcd_dir, name="c1") as store:
        (stored,) = (await store.read_page(zone_key)).kvs
    zone = decode_record(keys.parse(zone_key), stored.value)
    assert (zone.paused, zone.claimed_at_ms == 0) == (is_paused, is_paused)
