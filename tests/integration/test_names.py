"""Service names on a live cluster: every coordinator serves the endpoints of the running tasks."""

from __future__ import annotations

import os
import re
import signal
import socket
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

import dns.exception
import dns.message
import dns.nameserver
import dns.query
import dns.rcode
import dns.resolver
import pytest

from cloudless.cli.dev.processes import send
from cloudless.client.transport.endpoint_watch import follow_endpoints
from cloudless.client.transport.rpc_catalog import DELETE_WORKLOAD, LIST_ENDPOINTS
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Denied, InvalidSpec, NotFound
from cloudless.rpc.v1.names_pb2 import Endpoint, ListEndpointsRequest, WatchEndpointsRequest
from cloudless.rpc.v1.workload_pb2 import DeleteWorkloadRequest
from tests.free_ports import free_ports
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import COORDINATORS, HOST, LocalCluster, manifest_of, stale
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, start_cluster
from tests.integration.names_fixtures import WEB, listed, resolver, services
from tests.integration.timers import FAST_NODE_TIMEOUT
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.integration

SERVE = ["python3", "-m", "http.server", "--bind", HOST, "$(CLOUDLESS_PORT_HTTP)"]
AGENTS = ("agent-1", "agent-2")
STALE_MAX_S = 3.0


@pytest.fixture(scope="module")
def names_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    spec = ClusterSpec(agents=AGENTS, zoned=True, timers=FAST_NODE_TIMEOUT)
    with declare_cluster(spec, tmp_path_factory.mktemp("names")) as cluster:
        for process, port in zip(cluster.coordinators, free_ports(len(COORDINATORS)), strict=True):
            process.ports["dns"] = port
            process.settings |= {
                "DNS_ADDR": f"{HOST}:{port}",
                "DNS_DOMAIN": "cluster.test",
                "DNS_STALE_MAX": str(STALE_MAX_S),
            }
        start_cluster(cluster)
        applied = cluster.apply(
            manifest_of(
                "web", replicas=4, command=SERVE, ports=[{"name": "http"}], placement={"spreadTopology": "node"},
                restartPolicy={"policy": "ALWAYS", "backoff": "10s"},
                lostAfter="10m",  # the tasks stay on their nodes when a test kills an agent
            )
        )  # fmt: skip
        request = ListEndpointsRequest(workload="web", read=stale(applied.header.revision))
        for name in COORDINATORS:
            cluster.call(LIST_ENDPOINTS, request, name)
        yield cluster


@pytest.fixture
def cluster(names_cluster: LocalCluster) -> LocalCluster:
    """The cluster once all processes run and every coordinator serves the four endpoints of web."""
    names_cluster.start(*(name for name, process in names_cluster.processes.items() if not process.lives))
    names_cluster.wait_ready()

    def serves_all(name: str) -> bool:
        doubtful = [endpoint.doubtful for endpoint in listed(names_cluster, "", name)]
        return doubtful == [False] * 4 and len(services(names_cluster, name)) == 4

    names_cluster.until(lambda: all(map(serves_all, COORDINATORS)), "every coordinator serves four endpoints")
    return names_cluster


def answers(url: str) -> bool:
    with urllib.request.urlopen(url, timeout=5) as answer:
        return int(answer.status) == 200


def test_every_coordinator_lists_the_same_endpoints_and_they_respond(cluster: LocalCluster) -> None:
    told = {name: {(e.task_id, e.port) for e in listed(cluster, "", name)} for name in COORDINATORS}
    assert len({frozenset(endpoints) for endpoints in told.values()}) == 1
    for endpoint in listed(cluster):
        assert not endpoint.doubtful
        url = f"http://{endpoint.host}:{endpoint.port}/"
        # Without a readiness probe a task is ready from its start, a moment before it listens.
        cluster.until(partial(answers, url), f"{url} answers")


def test_the_nearest_come_first(cluster: LocalCluster) -> None:
    for agent in AGENTS:
        assert [endpoint.distance for endpoint in listed(cluster, agent)] == ["node", "node", "region", "region"]
        assert listed(cluster, agent)[0].node_id == agent


def test_what_does_not_exist_or_makes_no_sense_is_said(cluster: LocalCluster) -> None:
    with pytest.raises(NotFound):
        cluster.call(LIST_ENDPOINTS, ListEndpointsRequest(workload="nothing"))
    with pytest.raises(InvalidSpec):
        cluster.call(LIST_ENDPOINTS, ListEndpointsRequest())
    with pytest.raises((InvalidSpec, Denied)):
        next(iter(follow_endpoints(cluster.client(), WatchEndpointsRequest(workload="web", min_revision=-1))))


def test_dns_of_every_coordinator_gives_ports_that_answer(cluster: LocalCluster) -> None:
    wanted = {endpoint.port for endpoint in listed(cluster)}
    for name in COORDINATORS:
        assert services(cluster, name) == wanted
        asked = resolver(cluster, name)
        assert [record.address for record in asked.resolve(WEB, "A")] == [HOST]
        with pytest.raises(dns.resolver.NXDOMAIN):
            asked.resolve(f"no-{WEB}", "A")
        with pytest.raises(dns.resolver.NoAnswer):
            asked.resolve(WEB, "AAAA")


def test_the_command_line_lists_them(cluster: LocalCluster) -> None:
    rows = [
        line.split()
        for line in must(run_cli(cluster, "workload", "endpoints", "web", "--near", "agent-1")).splitlines()
    ]
    assert rows[0][:4] == ["ADDRESS", "PORT", "PROTOCOL", "TASK"]
    assert {row[0] for row in rows[1:]} == {f"{endpoint.host}:{endpoint.port}" for endpoint in listed(cluster)}
    missing = run_cli(cluster, "workload", "endpoints", "nothing")
    assert missing.code != 0
    assert "nothing" in missing.text


def test_the_endpoint_of_a_killed_task_is_removed_and_a_watch_reports_it(cluster: LocalCluster) -> None:
    seen: dict[tuple[str, str], Endpoint] = {}
    first = threading.Event()
    watching = Client(cluster.api_addresses())

    def watch() -> None:
        with suppress(Exception):  # the client is closed under it at the end
            for step in follow_endpoints(watching, WatchEndpointsRequest(workload="web")):
                for endpoint in step.gone:
                    seen.pop((endpoint.task_id, endpoint.port_name), None)
                seen.update({(endpoint.task_id, endpoint.port_name): endpoint for endpoint in step.put})
                first.set()

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    assert first.wait(DEADLINE_S)
    assert len(seen) == 4
    victim = cluster.tasks("web")[0]
    os.kill(victim.observed.pid, signal.SIGKILL)
    gone = victim.desired.id
    cluster.until(lambda: all(e.task_id != gone for e in listed(cluster)), "it is no endpoint any more")
    cluster.until(lambda: all(key[0] != gone for key in seen), "the watch has told so")
    cluster.until(lambda: services(cluster, *COORDINATORS).isdisjoint(victim.observed.ports.values()), "DNS too")
    cluster.until(lambda: len(listed(cluster)) == 4, "it runs again, after its back-off")

    def adds_up() -> bool:
        now = {(endpoint.task_id, endpoint.port_name): endpoint.port for endpoint in listed(cluster)}
        return {key: endpoint.port for key, endpoint in seen.items()} == now

    cluster.until(adds_up, "the watch adds up to what is listed")
    watching.stream = None  # else it would begin anew, and go on till something changes
    watching.close()
    thread.join(DEADLINE_S)
    assert not thread.is_alive()


def test_a_dead_leader_costs_a_resolver_no_answer(cluster: LocalCluster) -> None:
    wanted = {endpoint.port for endpoint in listed(cluster)}
    leader = cluster.leader()
    order = [leader, *(name for name in COORDINATORS if name != leader)]
    assert services(cluster, *order) == wanted
    cluster.kill(leader, etcd=True)
    assert services(cluster, *order) == wanted, "the next name server answers at once"
    cluster.until(lambda: services(cluster, order[1]) == wanted, "after the election as before")
    cluster.start(leader)
    cluster.wait_formed()
    cluster.until(lambda: services(cluster, leader) == wanted, "the returned one answers again")


def test_one_that_is_cut_off_refuses_to_answer_while_another_is_well(cluster: LocalCluster) -> None:
    left = COORDINATORS[0]
    etcd = cluster.etcd_of(left)
    assert etcd is not None

    def refused() -> bool:
        query = dns.message.make_query(WEB, "A")
        answer = dns.query.udp(query, HOST, timeout=2.0, port=cluster.processes[left].ports["dns"])
        return answer.rcode() == dns.rcode.SERVFAIL

    send(etcd, signal.SIGSTOP)
    try:
        cluster.until(refused, "SERVFAIL")
    finally:
        send(etcd, signal.SIGCONT)
    cluster.until(lambda: len(services(cluster, left)) == 4, "it answers again")


def test_names_outlive_the_majority_as_tasks_do_and_nobody_is_said_to_lead(cluster: LocalCluster) -> None:
    left, *others = COORDINATORS
    wanted = services(cluster, left)
    cluster.kill(*others, etcd=True)
    cluster.until(lambda: cluster.status(left).header.staleness_s > 2 * STALE_MAX_S, "its state is old")
    assert services(cluster, left) == wanted
    status = cluster.status(left)
    assert (status.health, status.header.leader_id) == ("unavailable", "")
    assert not any(coordinator.leader for coordinator in status.coordinators)
    assert "1 of 3 voters are reachable, but a quorum requires 2" in " ".join(status.problems)
    assert re.search(r"leader +none\n", run_cli(cluster, "cluster", "status", of=left).text)
    cluster.start(*others)
    cluster.wait_formed()
    cluster.until(lambda: len(services(cluster, left)) == 4, "it answers still")


def test_endpoints_are_doubtful_on_an_unreachable_node_and_removed_with_their_workload(
    cluster: LocalCluster,
) -> None:
    cluster.apply(manifest_of("still", replicas=2, placement={"spreadTopology": "node"}, lostAfter="10m"))

    def still() -> list[Endpoint]:
        return list(cluster.call(LIST_ENDPOINTS, ListEndpointsRequest(workload="still")).endpoints)

    cluster.until(lambda: len(still()) == 2, "two endpoints without ports")
    cluster.kill("agent-2")
    cluster.until(lambda: [e.doubtful for e in still()] == [False, True], "the lost node's is doubtful, and last")
    assert still()[1].node_id == "agent-2"
    cluster.start("agent-2")
    cluster.until(lambda: [e.doubtful for e in still()] == [False, False], "it is back")
    cluster.call(DELETE_WORKLOAD, DeleteWorkloadRequest(name="still"))

    def gone() -> bool:
        try:
            return not still()
        except NotFound:
            return True

    assert gone(), "from the very answer to the deletion on"


def test_hostile_packets_end_nothing(cluster: LocalCluster) -> None:
    name = COORDINATORS[0]
    port = cluster.processes[name].ports["dns"]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for number in range(200):
            sender.sendto(os.urandom(number), (HOST, port))
    with socket.create_connection((HOST, port)) as sender:
        sender.sendall(b"\xff\xff" + os.urandom(100))
    assert len(services(cluster, name)) == 4
    assert cluster.processes[name].lives
