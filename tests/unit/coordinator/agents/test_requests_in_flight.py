"""A task's stop signal waits for the requests that the proxy of any node has in flight to the task."""

import asyncio

import pytest

from cloudless.agent.network import connection_drain
from cloudless.agent.network.proxy.request_tracker import RequestTracker
from cloudless.core import keys
from cloudless.core.model import Desired, Route, ServicePort, ServiceSpec, TaskState
from cloudless.core.network.service_map import MappedTask
from cloudless.errors import HostNotReady
from cloudless.rpc.v1.peer_pb2 import PeerBeat
from tests.harness.builders import build_task_template, build_workload
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.agents.map_rig import Node, coordinating, serving
from tests.unit.coordinator.leading import CLOCK
from tests.unit.service_records import PORTS, desired, local, observed


async def measure_stop(cluster, own, proxy, request_s, task):
    """Stop the task t1 while the node `proxy` has a request in flight to it. Return how long the signal waits."""
    proxy.network.drain.set_locally_busy_tasks(frozenset({"t1"}))
    asyncio.get_running_loop().call_later(request_s, proxy.network.drain.set_locally_busy_tasks, frozenset())
    await cluster.put(keys.task_desired("t1"), desired("t1", desired=Desired.STOPPED))
    started_s = CLOCK.monotonic_s()
    await own.network.before_stop(task)
    return CLOCK.monotonic_s() - started_s


@pytest.mark.parametrize(
    ("timeout_s", "request_s", "task", "waits_s"),
    [
        (None, 25, local("t1"), 25),
        (None, 3600, local("t1"), 30),
        (45, 40, local("t1"), 40),
        (0, 25, local("t1"), 0),
        (None, 9, local("t1", unhealthy="the liveness probe failed"), 0),
        (None, 9, local("t1", unhealthy="restarted by a user", desired=desired("t1", restart_attempt=1)), 9),
        (None, 25, local("t1", desired=desired("t1", spec=build_task_template(ports=PORTS, stop_after_s=8))), 8),
    ],
)
@virtually
async def test_the_stop_signal_waits_for_a_request_from_another_node(timeout_s, request_s, task, waits_s):
    async with (
        serving("0.15") as (cluster, sessions),
        Node().following(sessions) as own,
        Node("n2").following(sessions) as far,
    ):
        await cluster.add_workload(build_workload(ports=PORTS, service=ServiceSpec(drain_timeout_s=timeout_s)))
        await CLOCK.sleep(1)
        assert await measure_stop(cluster, own, far, request_s, task) == pytest.approx(waits_s, abs=0.3)
        await eventually(lambda: not sessions.maps.progress.is_awaited, within_s=1)


@pytest.mark.parametrize(
    ("published", "routes", "has_other_task", "waits_s"),
    [
        (8000, (), False, 0),
        (8000, (), True, 9),
        (8000, (Route(hosts=("a.test",), port="http"),), False, 9),
        (0, (), False, 9),
    ],
)
@virtually
async def test_only_the_last_task_behind_a_published_port_is_not_drained(published, routes, has_other_task, waits_s):
    async with (
        serving("0.15") as (cluster, sessions),
        Node().following(sessions) as own,
        Node("n2").following(sessions) as far,
    ):
        service = ServiceSpec(ports=(ServicePort(name="http", published=published),), routes=routes)
        await cluster.add_workload(build_workload(ports=PORTS, service=service))
        if has_other_task:
            await cluster.put(keys.task_desired("t2"), desired("t2", slot=1))
            await cluster.put(keys.task_observed("t2"), observed("t2"))
        await CLOCK.sleep(1)
        task = local("t1", desired=desired("t1", desired=Desired.STOPPED), state=TaskState.STOPPING)
        own.network.after_step(task)
        assert await measure_stop(cluster, own, far, 9, task) == pytest.approx(waits_s, abs=0.3)


@pytest.mark.parametrize(("has_other_task", "waits_s"), [(False, 0), (True, 2)])
@virtually
async def test_the_last_task_behind_a_route_does_not_wait_for_late_connections(monkeypatch, has_other_task, waits_s):
    monkeypatch.setattr(connection_drain, "SETTLE_S", 2)
    async with serving("0.15") as (cluster, sessions), Node().following(sessions) as own:
        service = ServiceSpec(ports=(ServicePort(name="http"),), routes=(Route(hosts=("a.test",), port="http"),))
        await cluster.add_workload(build_workload(ports=PORTS, service=service))
        if has_other_task:
            await cluster.put(keys.task_desired("t2"), desired("t2", slot=1))
            await cluster.put(keys.task_observed("t2"), observed("t2"))
        await CLOCK.sleep(1)
        task = local("t1", desired=desired("t1", desired=Desired.STOPPED), state=TaskState.STOPPING)
        own.network.after_step(task)
        assert await measure_stop(cluster, own, own, 0, task) == pytest.approx(waits_s, abs=0.3)


@virtually
async def test_the_last_task_is_drained_if_the_update_removes_the_last_route():
    async with (
        serving("0.15") as (cluster, sessions),
        Node().following(sessions) as own,
        Node("n2").following(sessions) as far,
    ):
        for routes in ((Route(hosts=("a.test",), port="http"),), ()):
            service = ServiceSpec(ports=(ServicePort(name="http", published=8000),), routes=routes)
            await cluster.add_workload(build_workload(ports=PORTS, service=service))
            await CLOCK.sleep(1)
        task = local("t1", desired=desired("t1", desired=Desired.STOPPED), state=TaskState.STOPPING)
        own.network.after_step(task)
        assert await measure_stop(cluster, own, far, 9, task) == pytest.approx(9, abs=0.3)


@virtually
async def test_requests_are_also_reported_through_another_coordinator():
    async def exchange_heartbeats(first, second):
        while True:
            for sender, receiver in ((first, second), (second, first)):
                beat = PeerBeat()
                sender._requesting_peers.add("peer")
                sender.add_to_heartbeat(beat, "peer")
                receiver.handle_heartbeat(beat)
            await CLOCK.sleep(0.05)

    async with (
        serving("0.15") as (cluster, sessions),
        coordinating(cluster, "c2") as peer,
        Node().following(sessions) as own,
        Node("n2").following(peer) as far,
        running(exchange_heartbeats(sessions.maps.progress, peer.maps.progress)),
    ):
        assert await measure_stop(cluster, own, far, 12, local("t1")) == pytest.approx(12, abs=0.3)


@virtually
async def test_the_requests_of_a_node_that_has_become_unreachable_are_not_waited_for():
    async with (
        serving("0.15") as (cluster, sessions),
        Node().following(sessions) as own,
        Node("n2").following(sessions) as far,
    ):
        stop = asyncio.create_task(measure_stop(cluster, own, far, 3600, local("t1")))
        await CLOCK.sleep(7)
        await cluster.set_reachable("n2", False)
        assert await stop == pytest.approx(7, abs=0.3)


@virtually
async def test_without_a_coordinator_the_requests_of_the_own_proxy_are_waited_for():
    async with serving("0.15") as (cluster, sessions):
        async with Node().following(sessions) as own:
            pass
        assert await measure_stop(cluster, own, own, 12, local("t1")) == pytest.approx(12, abs=0.3)


@pytest.mark.parametrize(
    ("apply_s", "request_s", "stop_after_s", "waits_s"),
    [(0.4, 10, 0, 10.4), (7, 10, 0, 17), (2, 0, 0, 2), (3600, 0, 0, 30), (3600, 0, 8, 8), (0.4, 3600, 0, 30)],
)
@virtually
async def test_the_stop_signal_waits_until_the_local_proxy_has_counted_its_requests(
    apply_s, request_s, stop_after_s, waits_s
):
    async with (
        serving("0.15") as (cluster, sessions),
        Node().following(sessions) as own,
        Node("n2").following(sessions),
    ):
        own.network.after_step(local("t1"))
        spec = build_task_template(ports=PORTS, stop_after_s=stop_after_s)
        stopped = desired("t1", desired=Desired.STOPPED, spec=spec)
        await cluster.put(keys.task_desired("t1"), stopped)
        await CLOCK.sleep(1)
        assert own.proxy.task_ids == ["t1"], "the node has acknowledged the removal, but its own entry overrides it"

        own.proxy.takes_s = apply_s
        loop, set_busy = asyncio.get_running_loop(), own.network.drain.set_locally_busy_tasks
        loop.call_later(apply_s - 0.01, set_busy, frozenset({"t1"}))
        loop.call_later(apply_s + request_s, set_busy, frozenset())
        task = local("t1", desired=stopped, state=TaskState.STOPPING)
        started_s = CLOCK.monotonic_s()
        own.network.after_step(task)
        await own.network.before_stop(task)
        assert CLOCK.monotonic_s() - started_s == pytest.approx(waits_s, abs=0.3)


@virtually
async def test_the_tracker_matches_addresses_to_removed_tasks_and_survives_a_short_outage_of_caddy():
    addresses = {"10-0-0-1._host.cloudless.:20000", "10-0-0-9._host.cloudless.:20001"}

    async def list_busy_addresses():
        if not addresses:
            raise HostNotReady("Caddy is not responding")
        return addresses

    hosts = {"busy": ("10.0.0.1", 20000), "same-port": ("10.0.0.2", 20000), "by-name": ("h9.internal", 20001)}
    tasks = [MappedTask(id=name, node_id="n", host=host, ports={"http": port}) for name, (host, port) in hosts.items()]
    tracker = RequestTracker(list_busy_addresses)
    await tracker.update(tasks, [])
    assert tracker.busy_task_ids == {"busy", "by-name"}
    await tracker.update([], [MappedTask(id="new", node_id="n", host="10.0.0.1", ports={"http": 20000})])
    assert tracker.busy_task_ids == {"by-name"}
    addresses.clear()
    assert await eventually(lambda: not tracker.busy_task_ids) == pytest.approx(1, abs=0.2)
