"""An agent times the planned gap of a database: the wait for its dependents' requests, and the end of the hold."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cloudless.agent.network.component_interface import NetworkParts
from cloudless.agent.network.gap_monitor import DEPENDENT_DRAIN_S, GAP_MAX_S, SETTLE_S
from cloudless.agent.network.local_service_map import PendingUpdate
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.core.model import Desired, Route, TaskState, Volume
from cloudless.core.network.map.service_map_entries import MapEntry, service_key
from cloudless.core.network.map.task_entries import build_task_entry
from cloudless.core.network.service_map import MappedPort, MappedService
from cloudless.rpc.service_map_entries import encode_entry
from cloudless.rpc.v1.service_map_pb2 import MapUpdate
from tests.harness.builders import build_task_template
from tests.harness.fake_network_part import FakeNetworkPart
from tests.harness.virtual_time import VirtualClock, running, virtually
from tests.unit.service_records import HOST, PORTS, desired, local

CLOCK = VirtualClock()
STATEFUL = build_task_template(ports=PORTS, volumes=(Volume(name="data", mount_path="/data", persistent=True),))
OLD = local("old", desired=desired("old", workload="db", spec=STATEFUL, desired=Desired.STOPPED))
NEW = local("new", desired=desired("new", workload="db", spec=STATEFUL), ports={"http": 20001})


def build_service(name, **fields):
    service = MappedService(namespace="default", name=name, should_run=True, ports=(MappedPort(name="http"),), **fields)
    return MapEntry(key=service_key("default", name), service=service, workload_uid="uid-1", declared_ports=PORTS)


def is_held(network):
    return network.local_map.assembly.get_built_service(service_key("default", "web")).awaits_dependency


@asynccontextmanager
async def open_gap(listening=((HOST, 20000),)):
    """Yield a network whose database has been asked to stop, and in which only the `listening` ports are open."""

    async def connect(host, port, close_wait_s):
        return (host, port) in listening

    network, update = ServiceNetwork(HOST, CLOCK, lambda: None), PendingUpdate()
    network.gaps._connect = connect
    await network.load(NetworkParts(proxy=FakeNetworkPart()))
    web = build_service("web", dependencies=("db",), routes=(Route(hosts=("app.test",), port="http"),))
    entries = (web, build_service("db"), build_task_entry(desired("web"), HOST, {"http": 20002}))
    update.add_entries(map(encode_entry, entries))
    network.apply_update(update, MapUpdate(revision=10, complete=True))
    network.drain.set_propagated_revision(10)
    network.after_step(replace(OLD, state=TaskState.STOPPING))
    async with running(network.run()):
        await asyncio.sleep(0.1)
        assert is_held(network)
        yield network


@pytest.mark.parametrize(("request_s", "expected_s"), [(0, 0), (3, 3), (60, DEPENDENT_DRAIN_S)])
@virtually
async def test_the_stop_signal_waits_a_limited_time_for_the_requests_of_a_dependent(request_s, expected_s):
    async with open_gap() as network:
        network.drain.set_locally_busy_tasks(frozenset({"web"}))
        assert network.drain.locally_busy_task_ids == {"web", "old"}
        asyncio.get_running_loop().call_later(request_s, network.drain.set_locally_busy_tasks, frozenset())
        started_s = CLOCK.monotonic_s()
        await network.before_stop(replace(OLD, state=TaskState.STOPPING))
        assert CLOCK.monotonic_s() - started_s == pytest.approx(expected_s, abs=0.3)


@virtually
async def test_the_stop_signal_of_a_failover_does_not_wait():
    async with open_gap() as network:
        network.drain.set_locally_busy_tasks(frozenset({"web"}))
        started_s = CLOCK.monotonic_s()
        await network.before_stop(replace(OLD, desired=OLD.desired.give_up("failover", 1), state=TaskState.STOPPING))
        assert CLOCK.monotonic_s() == started_s


@virtually
async def test_the_hold_lasts_until_a_ready_task_listens_and_the_other_nodes_know_it():
    listening = {(HOST, 20000)}
    async with open_gap(listening) as network:
        network.after_step(replace(OLD, state=TaskState.STOPPED))
        network.after_step(NEW)
        await asyncio.sleep(5)
        assert is_held(network)
        listening.add((HOST, 20001))
        await asyncio.sleep(SETTLE_S - 0.1)
        assert is_held(network)
        await asyncio.sleep(0.4)
        assert not is_held(network)


@virtually
async def test_the_hold_continues_if_the_new_task_is_stopped_right_after_its_start():
    async with open_gap({(HOST, 20000), (HOST, 20001)}) as network:
        network.after_step(replace(OLD, state=TaskState.STOPPED))
        network.after_step(NEW)
        await asyncio.sleep(SETTLE_S / 2)
        network.after_step(replace(NEW, state=TaskState.STOPPED))
        await asyncio.sleep(5)
        assert is_held(network)


@virtually
async def test_the_hold_for_a_service_that_never_listened_ends_when_it_is_ready():
    async with open_gap(listening=()) as network:
        network.after_step(replace(OLD, state=TaskState.STOPPED))
        await asyncio.sleep(5)
        assert is_held(network)
        network.after_step(NEW)
        await asyncio.sleep(1)
        assert not is_held(network)


@virtually
async def test_the_gap_of_a_database_that_never_returns_ends():
    async with open_gap() as network:
        network.after_step(replace(OLD, state=TaskState.STOPPED))
        await asyncio.sleep(GAP_MAX_S + 1)
        assert not is_held(network)
