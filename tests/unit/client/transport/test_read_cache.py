"""An operation sends each read once, but never uses a response from before its own write or from before a pause."""

import threading
from functools import partial
from types import SimpleNamespace

import pytest

from cloudless.client.progress import reporting_to, warn
from cloudless.client.transport import cancellation, sync_client
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.read_cache import forget_reads, prefetch, reuse_reads
from cloudless.client.transport.sync_client import Client
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL
from cloudless.errors import NotFound
from tests.waiting import DEADLINE_S


@pytest.fixture
def coordinator(monkeypatch):
    """Replace the network. `on_call` runs before each response."""
    coordinator = SimpleNamespace(revision=1, calls=[], on_call=lambda: None)

    def invoke(method, request, **options):
        coordinator.calls.append(method)
        coordinator.on_call()
        return method.response(header={"revision": coordinator.revision, "feature_level": OLDEST_SUPPORTED_LEVEL}), None

    methods = {method.path: method for method in vars(rpc).values() if isinstance(method, rpc.Method)}
    channel = SimpleNamespace(unary_unary=lambda path, *serializers: methods[path])
    monkeypatch.setattr(sync_client, "_open", lambda address, credentials: channel)
    monkeypatch.setattr(sync_client, "invoke_unary", invoke)
    return coordinator


@pytest.fixture
def call(coordinator):
    client = Client(["c1:1"])
    return lambda method, **fields: client.call(method, method.request(**fields))


def test_an_identical_read_is_sent_once_and_only_inside_the_block(coordinator, call):
    with reuse_reads():
        call(rpc.LIST_TASKS, namespace="shop").header.revision = 99
        with reuse_reads():
            assert call(rpc.LIST_TASKS, namespace="shop").header.revision == 1
        call(rpc.LIST_TASKS, namespace="blog")
        assert len(coordinator.calls) == 2
    call(rpc.LIST_TASKS, namespace="shop")
    assert len(coordinator.calls) == 3


def test_two_clusters_do_not_share_responses(coordinator, call):
    with reuse_reads():
        call(rpc.LIST_NODES)
        Client(["c2:1"]).call(rpc.LIST_NODES, rpc.LIST_NODES.request())
    assert coordinator.calls == [rpc.LIST_NODES] * 2


@pytest.mark.parametrize("change", [rpc.SCALE_WORKLOAD, rpc.SET_CONFIG, rpc.RESOLVE_IMAGES])
def test_a_change_is_always_sent_and_later_reads_see_it(coordinator, call, change):
    with reuse_reads():
        call(rpc.LIST_TASKS)
        coordinator.revision = 2
        call(change)
        call(change)
        assert call(rpc.LIST_TASKS).header.revision == 2
    assert coordinator.calls.count(change) == 2


def test_a_dry_run_is_a_read(coordinator, call):
    with reuse_reads():
        for _ in range(2):
            call(rpc.LIST_TASKS)
            call(rpc.APPLY_WORKLOAD, dry_run=True)
    assert coordinator.calls == [rpc.LIST_TASKS, rpc.APPLY_WORKLOAD]


def test_a_polling_loop_sees_new_responses_but_asks_for_its_identity_once(coordinator, call):
    with reuse_reads():
        for coordinator.revision in (1, 2):
            call(rpc.WHO_AM_I)
            assert call(rpc.LIST_TASKS).header.revision == coordinator.revision
            cancellation.sleep(0)
    assert coordinator.calls == [rpc.WHO_AM_I, rpc.LIST_TASKS, rpc.LIST_TASKS]


def test_only_the_responses_before_a_revision_are_forgotten(coordinator, call):
    with reuse_reads():
        call(rpc.LIST_TASKS)
        coordinator.revision = 2
        call(rpc.LIST_NODES)
        forget_reads(before_revision=2)
        call(rpc.LIST_TASKS)
        call(rpc.LIST_NODES)
    assert coordinator.calls == [rpc.LIST_TASKS, rpc.LIST_NODES, rpc.LIST_TASKS]


def test_prefetched_reads_are_in_flight_together(coordinator, call):
    methods = [rpc.LIST_TASKS, rpc.LIST_NODES, rpc.LIST_VOLUMES]
    coordinator.on_call = partial(threading.Barrier(len(methods)).wait, DEADLINE_S)
    with reuse_reads():
        prefetch(*(partial(call, method) for method in methods * 2))
        for method in methods:
            call(method)
    assert len(coordinator.calls) == len(methods)


def test_the_step_that_uses_a_prefetched_read_reports_its_warning_and_error_once(coordinator, call):
    def reject():
        raise NotFound("config app does not exist")

    def read():
        warn("reading app")
        call(rpc.GET_CONFIG, name="app")

    coordinator.on_call, events = reject, []
    with reuse_reads(), reporting_to(events.append):
        prefetch(read)
        with pytest.raises(NotFound, match="config app"):
            read()
    assert (len(events), len(coordinator.calls)) == (1, 1)
