"""An agent stores each request once, within its limits, and reports what is missing."""

import errno
import shutil
import threading
from unittest.mock import Mock

import pytest

from cloudless.agent.request_log import buffer, store
from cloudless.agent.state import bounded_writes
from cloudless.core.network.requests.request_batch import LostLines
from tests.unit.agent.request_log.storing_node import DAY_MS, START_MS, StoringNode, build_request, get_ids

HOUR_MS = 3_600_000


@pytest.fixture
async def node(tmp_path):
    return await StoringNode(tmp_path).start()


async def test_an_idle_node_writes_nothing_and_a_quiet_one_waits(node):
    await node.flush()
    await node.start()
    await node.add(requests := [build_request(0)])
    await node.settle()
    assert not node.directory.exists()
    assert await node.list_ids() == get_ids(requests)


async def test_a_quiet_site_needs_one_file_per_day_and_its_requests_expire(node):
    requests = [build_request(hour * HOUR_MS) for hour in range(1, 9 * 24, 12)]
    for request in requests:
        node.offset_ms = request.time_ms - START_MS
        await node.add([request])
        await node.settle()
    assert len(node.list_segments()) == 8
    assert await node.list_ids() == get_ids(requests[2:])
    assert (await node.list_gaps(), await node.list_gaps(since_ms=START_MS)) == ([], [("shop", "age")])


async def test_a_visitors_text_is_stored_unchanged(node):
    path = '/a\n"b",\\\x1b[0m\u2028\x00é'
    await node.add([build_request(0, path=path), build_request(1, path="/\ud800")])
    await node.flush()
    assert [line.path for line in (await node.read()).requests] == [path, "/?"]


@pytest.mark.parametrize("checkpoint", ["current", "previous", b"", b"[]", b'{"position": [], "sequence": 1}'])
async def test_a_crash_neither_loses_nor_repeats_requests(node, checkpoint):
    log = [build_request(number // 3, owner) for number, owner in enumerate(["shop/web", "blog/web"] * 15)]
    path = node.directory / "checkpoint.json"
    saved = {}
    for name, part in (("previous", log[:10]), ("current", log[10:20])):
        await node.add(part)
        await node.flush()
        saved[name] = path.read_bytes()
    await node.add(log[20:])
    before = await node.read()
    path.write_bytes(saved.get(checkpoint, checkpoint))
    node.offset_ms = 1000
    await node.start()
    position = await node.store.find_position()
    await node.add(log[get_ids(log).index(position.id) + 1 :] if position else log)
    await node.flush()
    assert await node.read() == before
    assert get_ids(before.requests) == get_ids(log)


async def test_a_segment_that_survived_its_extension_is_not_read_twice(node, tmp_path):
    requests = [build_request(0), build_request(1)]
    await node.add(requests[:1])
    await node.flush()
    (first,) = node.list_segments()
    shutil.copy(first, tmp_path / "copy")
    await node.add(requests[1:])
    await node.flush()
    shutil.copy(tmp_path / "copy", first)
    await node.start()
    assert await node.list_ids() == get_ids(requests)


async def test_a_search_survives_the_extension_of_its_segment(node):
    await node.add(requests := [build_request(0)])
    await node.flush()
    snapshot = node.store.take_snapshot()
    await node.add([build_request(1)])
    await node.flush()
    node.store.take_snapshot = lambda: snapshot
    assert (await node.list_ids(), await node.list_gaps()) == (get_ids(requests), [])


async def test_a_cursor_continues_after_the_clock_has_stepped_back(node):
    await node.add([build_request(DAY_MS)])
    sequence = (await node.read()).last_sequence
    await node.flush()
    await node.start()
    await node.add(later := [build_request(0)])
    await node.flush()
    assert await node.list_ids(sequence=sequence) == await node.list_ids(until_ms=START_MS + 1) == get_ids(later)


@pytest.mark.parametrize("damage", [lambda data: data[:-20], lambda data: b"", lambda data: data[:30] + b"x" * 99])
async def test_a_damaged_file_loses_only_its_own_requests(node, damage):
    await node.add([build_request(0)])
    await node.flush()
    (path,) = node.list_segments()
    path.write_bytes(damage(path.read_bytes()))
    await node.add(later := [build_request(1)])
    await node.flush()
    assert (await node.list_ids(), await node.list_gaps()) == (get_ids(later), [("shop", "damaged")])


async def test_a_flood_over_many_workloads_evicts_only_its_own_namespace(node):
    await node.start(bytes_max=60_000)
    await node.add(quiet := [build_request(number, "blog/web") for number in range(300)])
    for day in range(6):
        await node.add([build_request(day * DAY_MS + number, f"shop/web-{number}") for number in range(500)])
        await node.flush()
    assert node.measure_bytes() <= 60_000
    assert (await node.list_ids("blog"), await node.list_gaps("blog")) == (get_ids(quiet), [])
    assert await node.list_gaps("shop") == [("shop", "size")]
    assert await node.list_gaps("shop", since_ms=START_MS + 5 * DAY_MS) == []


async def test_dropped_and_lost_lines_are_reported_after_a_restart(node):
    await node.add([build_request(5)], dropped=["shop/web"], lost=[LostLines(START_MS, START_MS + 1)])
    await node.flush()
    await node.start()
    assert sorted(await node.list_gaps()) == [("shop", "rate"), ("shop", "rotated")]


async def test_a_low_disk_removes_stored_requests_and_takes_no_new_ones(node):
    await node.add([build_request(0)])
    await node.flush()
    node.shortage = (1 << 30, 0)
    await node.add([build_request(1)])
    await node.flush()
    assert (node.list_segments(), set(await node.list_gaps())) == ([], {("shop", "disk")})


async def test_failed_writes_are_reported_even_if_the_gap_cannot_be_written(node):
    files = node.store.archive.files
    files.add_segment = files.add_gap = Mock(side_effect=OSError(errno.EROFS, "read-only"))
    await node.add([build_request(0)])
    await node.flush()
    assert (await node.list_ids(), await node.list_gaps()) == ([], [("shop", "failed")])


async def test_a_hung_disk_blocks_nothing_and_costs_only_the_flood_its_requests(node, monkeypatch):
    monkeypatch.setattr(bounded_writes, "CACHE_WAIT_S", 0.01)
    monkeypatch.setattr(store, "FLUSH_BYTES", 10_000)
    monkeypatch.setattr(buffer, "BUFFER_BYTES_MAX", 50_000)
    recovered = threading.Event()
    node.store.archive.files.create = recovered.wait
    try:
        await node.add(quiet := [build_request(0, "blog/web")])
        for second in range(20):
            await node.add([build_request(second * 1000) for _ in range(100)])
        assert sum(block.size for block in node.store.take_snapshot().blocks) <= 50_000
        assert (await node.list_ids("blog"), await node.list_gaps()) == (get_ids(quiet), [("shop", "failed")])
    finally:
        recovered.set()
        await node.settle()


async def test_a_route_that_turns_its_log_off_loses_its_requests_even_on_a_former_proxy(node):
    kept = build_request(1, route="other.test")
    await node.add([build_request(0), kept])
    await node.flush()
    await node.add([build_request(2)])
    node.routes, node.unlogged_routes = [], frozenset({("shop/web", "shop.test")})
    await node.settle()
    node.offset_ms = HOUR_MS
    await node.settle()
    assert await node.list_ids() == [kept.id]


async def test_a_log_that_is_turned_off_only_briefly_keeps_its_requests(node):
    await node.add(requests := [build_request(0)])
    await node.flush()
    off = frozenset({("shop/web", "shop.test")})
    for minute, routes in ((0, off), (59, off), (60, frozenset()), (61, off), (120, off)):
        node.offset_ms, node.unlogged_routes = minute * 60_000, routes
        await node.settle()
    assert await node.list_ids() == get_ids(requests)


async def test_a_crash_of_the_host_is_a_lasting_gap_after_the_last_surviving_request(node):
    node.is_logging = True
    await node.settle()
    node.boot_id, node.offset_ms = "second", 60_000
    for _ in range(2):  # the agent crashes too, before it has stored the gap
        await node.start()
        await node.add([build_request(5000), build_request(61_000)])
        await node.settle()
    (gap,) = (await node.read()).omissions
    assert (gap.reason, gap.first_ms - START_MS, gap.last_ms - START_MS) == ("crash", 5000, 60_000)
    await node.flush()
    await node.start()
    assert list((await node.read()).omissions) == [gap]


async def test_the_gap_of_a_crash_includes_the_time_in_which_the_agent_restarted(node):
    node.is_logging = True
    await node.add([build_request(5000)])
    await node.store.close()
    node.offset_ms = 20_000
    await node.start()
    await node.settle()
    node.boot_id, node.offset_ms = "second", 60_000
    await node.start()
    (gap,) = (await node.read()).omissions
    assert (gap.reason, gap.first_ms - START_MS, gap.last_ms - START_MS) == ("crash", 5000, 60_000)


async def test_the_gap_of_a_crash_starts_at_the_boot_if_no_request_was_stored(node):
    node.is_logging, node.offset_ms = True, 20_000
    await node.settle()
    node.boot_id, node.offset_ms = "second", 60_000
    await node.start()
    (gap,) = (await node.read()).omissions
    assert gap.first_ms == START_MS


async def test_a_crash_of_the_agent_and_an_orderly_reboot_are_no_gaps(node):
    node.is_logging = True
    await node.settle()
    await node.start()
    await node.settle()
    assert not await node.list_gaps()
    await node.store.close()
    node.boot_id = "second"
    await node.start()
    assert not await node.list_gaps()


async def test_a_node_that_turns_its_log_off_deletes_its_archive(node):
    await node.add([build_request(0)])
    await node.flush()
    await node.start(is_enabled=False)
    await node.add([build_request(1)])
    await node.flush()
    assert not node.directory.exists()
    assert [omission.kind for omission in (await node.read()).omissions] == ["node-log-off"]
