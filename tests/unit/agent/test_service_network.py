"""An agent's service map: kept on disk, overlaid with its own tasks, and applied to parts that may fail."""

import asyncio
import errno
import shutil

import pytest

from cloudless.agent.coordinators.assignments import MessageRejected
from cloudless.agent.coordinators.service_map_receiver import MapUpdates
from cloudless.agent.network import service_map_disk_cache
from cloudless.agent.network.component_interface import NetworkParts
from cloudless.agent.network.service_map_disk_cache import MAP_FILE, MapFiles
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.core.model import TaskState
from cloudless.core.network.map.service_map_entries import MapEntry, service_key
from cloudless.core.network.map.task_entries import build_task_entry
from cloudless.core.network.service_map import MappedService
from cloudless.errors import ExecutorUnavailable, PermanentError
from cloudless.rpc.service_map_entries import encode_entry
from cloudless.rpc.v1 import service_map_pb2 as pb
from cloudless.rpc.v1.agent_pb2 import CoordinatorMessage
from tests.harness.fake_network_part import FakeNetworkPart
from tests.harness.virtual_time import VirtualClock, eventually, running, virtually
from tests.unit.service_records import HOST, PORTS, desired, local

CLOCK = VirtualClock()
WEB = MapEntry(
    key=service_key("default", "web"),
    service=MappedService(namespace="default", name="web"),
    workload_uid="uid-1",
    declared_ports=PORTS,
)
SECRETS = pb.ProxySecrets(
    certificates=[pb.ProxyCertificate(hosts=["app.test"], key="very private")]
).SerializeToString()


@pytest.fixture(autouse=True)
def no_threads(monkeypatch):
    """Virtual time does not wait for them."""

    async def at_once(call, *args):
        return call(*args)

    monkeypatch.setattr(asyncio, "to_thread", at_once)


async def start(directory, agent_id="a1", **parts):
    network, kernel = ServiceNetwork(HOST, CLOCK, lambda: None), FakeNetworkPart(takes_s=0.05)
    files = MapFiles(directory, directory / "run/cloudless/key", agent_id, network.local_map, CLOCK)
    (directory / "run").mkdir(exist_ok=True)
    await network.load(NetworkParts(kernel=kernel, **parts), files)
    return network, kernel


def tell(network, *task_ids, **fields):
    entries = (WEB, *(build_task_entry(desired(task_id), HOST, {"http": 20000}) for task_id in task_ids))
    fields = {"entries": map(encode_entry, entries), "revision": 10, "sequence": 1, "complete": True} | fields
    MapUpdates(network).handle(CoordinatorMessage(map_update=pb.MapUpdate(**fields)))


async def keep(directory, *task_ids, **fields):
    network, _ = await start(directory)
    tell(network, *task_ids, **fields)
    await network.close(tear_down=False)


@virtually
async def test_after_a_reboot_the_kept_map_is_in_place_before_a_task_starts_and_own_tasks_count_as_they_are(tmp_path):
    await keep(tmp_path, "ended", "far", "moved", "unready", secrets=SECRETS)
    network, kernel = await start(tmp_path)
    network.after_step(local("ended", state=TaskState.BACKOFF))
    network.after_step(local("unready", ready=False))
    network.after_step(local("moved", ports={"http": 20007}))
    network.after_step(local("new"))
    async with running(network.run()):
        await network.before_start(desired("ended"), None)
    ports = {task.id: task.ports["http"] for task in kernel.services.services[0].tasks}
    assert ports == {"far": 20000, "moved": 20007, "new": 20000}
    assert kernel.secrets.certificates[0].key == "very private"


@virtually
async def test_secrets_are_encrypted_and_deleted_when_withdrawn(tmp_path):
    await keep(tmp_path, secrets=SECRETS)
    assert not any(b"very private" in path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
    await keep(tmp_path, secrets=b"")
    assert not (await start(tmp_path))[0].local_map.secrets.certificates


@pytest.mark.parametrize(("length", "agent_id"), [(0, "a1"), (-3, "a1"), (None, "another")])
@virtually
async def test_a_damaged_or_foreign_map_is_not_taken_for_an_empty_one(tmp_path, length, agent_id):
    await keep(tmp_path, "t1")
    (tmp_path / MAP_FILE).write_bytes((tmp_path / MAP_FILE).read_bytes()[:length])
    told = []
    network, kernel = await start(tmp_path, agent_id, start_without_map=told.append)
    assert told == [length is not None]
    async with running(network.run()):
        network.after_step(local("t1"))
        await CLOCK.sleep(5)
    assert kernel.applied_total == 0


@virtually
async def test_a_map_that_cannot_be_written_is_followed_and_written_later(tmp_path):
    (tmp_path / MAP_FILE).mkdir()
    network, kernel = await start(tmp_path)
    async with running(network.run()):
        tell(network, "t1")
        await eventually(lambda: kernel.task_ids == ["t1"] and network.files.fault)
        (tmp_path / MAP_FILE).rmdir()
        await eventually((tmp_path / MAP_FILE).is_file)


@virtually
async def test_continuous_changes_are_written_rarely_but_immediately_when_the_coordinator_is_lost(
    tmp_path, monkeypatch
):
    writes = []
    monkeypatch.setattr(
        service_map_disk_cache, "write_durably", lambda path, content: writes.append(CLOCK.monotonic_s())
    )
    network, _ = await start(tmp_path)
    async with running(network.run()):
        for number in range(300):
            await CLOCK.sleep(1)
            tell(network, f"t{number}")
        assert writes[1] - writes[0] < 2 < 20 < writes[-1] - writes[-2]
        writes.clear()
        network.files.record_change(urgent=True)
        await eventually(lambda: writes, within_s=1)


async def crash_after_endless_changes(directory):
    network, kernel = await start(directory)
    async with running(network.run()):
        for number in range(200):
            await CLOCK.sleep(1)
            tell(network, f"t{number}")
        await CLOCK.sleep(1)
        tell(network, "last", revision=11, secrets=SECRETS if network.files.fault else None)
        await eventually(lambda: kernel.task_ids == ["last"])


@pytest.mark.extended
@pytest.mark.parametrize("is_full", [False, True])
@virtually
async def test_after_a_crash_no_component_reverts_to_an_older_map(tmp_path, monkeypatch, is_full):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    await keep(tmp_path, "first")
    if is_full:
        monkeypatch.setattr(service_map_disk_cache, "write_durably", refuse)
        (tmp_path / service_map_disk_cache.SECRETS_DIRECTORY).touch()
    await crash_after_endless_changes(tmp_path)
    network, kernel = await start(tmp_path)
    async with running(network.run()):
        await eventually(lambda: kernel.applied_total)
    assert (kernel.task_ids, network.local_map.revision) == (["last"], 11)
    assert bool(kernel.secrets.certificates) == is_full
    assert not any(b"very private" in path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())


@virtually
async def test_without_room_in_memory_the_disk_keeps_up(tmp_path):
    (tmp_path / "run").mkdir()
    (tmp_path / "run/cloudless").touch()
    await crash_after_endless_changes(tmp_path)
    assert (await start(tmp_path))[0].local_map.assembly.has_task("last")


@virtually
async def test_the_map_in_memory_is_only_its_agents_reaches_the_disk_and_ends_with_a_clean_stop(tmp_path):
    await crash_after_endless_changes(tmp_path)
    assert not (await start(tmp_path, "another"))[0].local_map.revision
    await (await start(tmp_path))[0].close(tear_down=False)
    assert not list((tmp_path / "run/cloudless").iterdir())
    shutil.rmtree(tmp_path / "run")
    assert (await start(tmp_path))[0].local_map.assembly.has_task("last")


@pytest.mark.parametrize("fields", [{"revision": 9}, {"sequence": 2}, {"entries": [b"\xff"]}, {"secrets": b"\xff"}])
@virtually
async def test_an_older_or_unreadable_update_changes_nothing(tmp_path, fields):
    await keep(tmp_path, "t1")
    network, _ = await start(tmp_path)
    with pytest.raises(MessageRejected):
        tell(network, **fields)
    assert network.local_map.assembly.has_task("t1")


@virtually
async def test_a_component_that_raises_is_reported_and_retried_while_the_others_continue(tmp_path):
    names, proxy = FakeNetworkPart(error=KeyError("very private")), FakeNetworkPart()
    network, _ = await start(tmp_path, names=names, proxy=proxy)
    async with running(network.run()):
        tell(network, "t1")
        await eventually(lambda: proxy.task_ids == ["t1"], within_s=0.2)
        await eventually(lambda: network.applier.find_lag_s() > 10)
        assert network.describe().names_fault == "an internal error occurred (KeyError); see the agent's log"
        names.error = None
        await eventually(lambda: names.task_ids == ["t1"])
        assert (network.describe().names_fault, network.applier.find_lag_s()) == ("", 0)


@pytest.mark.parametrize(
    ("error", "told"), [(KeyError("bug"), ExecutorUnavailable), (PermanentError("never"), PermanentError)]
)
@virtually
async def test_a_bug_in_a_start_hook_blocks_the_task_and_does_not_stop_the_agent(tmp_path, error, told):
    class Failing:
        async def before_start(self, *_):
            raise error

        after_start = before_start

    network, _ = await start(tmp_path, start_hooks=[Failing()])
    with pytest.raises(told):
        await network.before_start(desired("t1"), None)
    await network.after_start(desired("t1"), None)
