"""Names, service addresses and HTTPS on three nodes, as visitors from outside see them while things change and die."""

from __future__ import annotations

import socket
import subprocess
from functools import partial

import pytest

from cloudless.agent.network.service_map_disk_cache import MAP_FILE
from cloudless.client.transport.rpc_catalog import GET_NODE, UPDATE_NODE
from cloudless.rpc.v1.node_pb2 import GetNodeRequest, UpdateNodeRequest
from tests.faults.rig.disk import Disk
from tests.faults.rig.net import CLIENT
from tests.faults.rig.scenario import Need, scenario
from tests.faults.rig.tasks import running, wait_running
from tests.faults.services_fixtures import OUTSIDE_BUDGET_S
from tests.faults.site.browser import browse
from tests.faults.site.hosting import HOST, NODES, PUBLISHED, READY_S, give_caddy, hosting, post_plain
from tests.faults.site.visitors import Visitors

NEEDS = (Need.ROOT, Need.NETNS)
REPLICAS = {"api": 2, "web": 3}


@pytest.fixture
def site(trial, caddy_binary):
    cluster = trial.start(agents=len(NODES), tasks=0, loaded=False, prepare=partial(give_caddy, caddy=caddy_binary))
    with hosting(cluster, trial.net, caddy_binary) as made:
        made.open()
        yield made


@scenario(63, needs=NEEDS, budget_s=OUTSIDE_BUDGET_S)
def test_a_host_outside_reaches_routes_and_published_ports_and_nothing_else(trial, site):
    for _ in trial.rounds():
        for node, seen in browse(site).items():
            assert (seen["url"], seen["server"]) == (f"https://{HOST}/", site.net.host_of(node))
            assert seen["issuer"].startswith("Caddy Local Authority")
            assert (seen["page"]["workload"], seen["page"]["client"]) == ("web", site.net.host_of(CLIENT))
            assert seen["chat"] == "hello"
            assert post_plain(site.net.host_of(node), PUBLISHED)["api"]["workload"] == "api"
        for task in site.cluster.tasks("api"):
            endpoint = task.observed.host, task.observed.ports["http"]
            with pytest.raises((ConnectionRefusedError, TimeoutError)):
                socket.create_connection(endpoint, 1.0).close()
            assert site.net.call_at(NODES[0], partial(post_plain, *endpoint, "/"))["task_id"] == task.desired.id
        trial.settle()


@scenario(64, needs=NEEDS, budget_s=400)
def test_planned_changes_and_a_coordinators_death_lose_no_request(trial, site):
    cluster = site.cluster

    def update(number):
        old = {task for name in REPLICAS for task in running(cluster, name)}
        site.run_version(f"{number + 1}")
        wait_replaced(cluster, lambda task, seen: task in old)
        answer = site.post(NODES[0])
        assert answer["version"] == answer["api"]["version"] == f"{number + 1}"

    def drain(number):
        node = find_victim(cluster)
        cluster.call(UPDATE_NODE, UpdateNodeRequest(node_id=node, draining=True))
        wait_replaced(cluster, lambda task, seen: seen.node_id == node)
        cluster.call(UPDATE_NODE, UpdateNodeRequest(node_id=node, draining=False, cordoned=False))

    def kill_leader(number):
        leader = cluster.leader()
        cluster.kill(leader, etcd=True)
        cluster.until(lambda: cluster.leader() != leader, "another leads")
        update(number + 100)
        cluster.start(leader)
        cluster.wait_formed()

    def add_route(number):
        site.run("blog", 1, ingress=[{"host": f"blog-{number}.test"}])
        site.wait_answers(f"blog-{number}.test", workload="blog")

    def restart_agent(number):
        cluster.stop(NODES[0])
        visitors.wait_answers()
        cluster.start(NODES[0])
        cluster.until(lambda: cluster.metrics_text(NODES[0]), "it is back")

    for number in trial.rounds():
        with Visitors(site) as visitors:
            for change in (update, drain, kill_leader, restart_agent, add_route):
                trial.note(change.__name__)
                change(number)
                visitors.wait_answers()
                assert visitors.lost == [], change.__name__
        trial.figure("requests", visitors.answered.total())
        trial.figure("slowest_s", visitors.longest_s)
        trial.settle()


@scenario(65, needs=NEEDS, budget_s=300)
def test_a_nodes_death_loses_only_what_it_was_answering(trial, site):
    cluster = site.cluster
    for _ in trial.rounds():
        victim = find_victim(cluster)
        with Visitors(site, [node for node in NODES if node != victim]) as visitors:
            site.net.power_off(victim)
            dead_s = trial.note(f"{victim} is dead")
            wait_replaced(cluster, lambda task, seen, victim=victim: seen.node_id == victim, ended=False)
            visitors.wait_answers()
        assert [loss for loss in visitors.lost if loss.began_s > dead_s or loss.way == "websocket"] == []
        trial.figure("requests", visitors.answered.total())
        trial.figure("lost", len(visitors.lost))
        trial.figure("slowest_s", visitors.longest_s)
        boot(site, victim)
        trial.settle()


@scenario(66, needs=NEEDS, budget_s=300)
def test_services_go_on_without_coordinators_also_on_a_node_that_reboots(trial, site):
    cluster = site.cluster
    coordinators = [one.name for one in cluster.coordinators]
    for _ in trial.rounds():
        victim = find_victim(cluster)
        with Visitors(site) as visitors:
            trial.note("kill all coordinators")
            cluster.kill(*coordinators, etcd=True)
            visitors.wait_answers(100)
        assert visitors.lost == []
        site.net.power_off(victim)
        began_s = trial.note(f"{victim} boots")
        boot(site, victim)
        own = partial(post_plain, site.net.host_of(victim), PUBLISHED)
        cluster.until(lambda own=own, victim=victim: own()["node_id"] == victim, "its own task finds `api`", READY_S)
        trial.figure("serves_after_boot_s", trial.note("it serves") - began_s)
        with Visitors(site) as visitors:
            cluster.start(*coordinators)
            trial.settle(60.0)
            visitors.wait_answers()
        assert visitors.lost == []


@scenario(67, needs=NEEDS, budget_s=300)
def test_routes_answer_through_every_node_while_two_cannot_reach_each_other(trial, site):
    """Coordinators hear both, so the map keeps all tasks. `one` has none of `front`, which it would prefer."""
    one, other = NODES[1:]
    site.run("front", 2, ingress=[{"host": "front.test"}], placement={"zones": ["zone-0", "zone-2"]})
    wait_running(site.cluster, "front", 2, READY_S)
    site.wait_answers("front.test", "/", "front")

    def list_answering(node):
        return {site.post(node, "front.test", "/")["node_id"] for _ in range(40)}

    for _ in trial.rounds():
        assert list_answering(one) == {NODES[0], other}
        site.net.part([one], [other])
        trial.note(f"{one} and {other} are cut off each other")
        answering = {node: list_answering(node) for node in NODES}
        assert answering[one] == {NODES[0]}
        site.net.heal()
        site.wait_answers()
        trial.settle()


@scenario(68, needs=(*NEEDS, Need.LOOP), budget_s=400)
def test_a_node_with_a_full_disk_follows_the_tasks_also_after_a_crash(trial, caddy_binary):
    victim, disks = NODES[2], []

    def prepare(cluster):
        give_caddy(cluster, caddy_binary)
        disks.append(Disk(cluster.processes[victim].data_dir, 200))
        trial.close_last(disks[0].close)
        trial.closing(lambda: trial.net.power_off(victim))  # its proxy and name server keep the disk busy

    cluster = trial.start(agents=len(NODES), tasks=0, loaded=False, prepare=prepare)
    coordinators = [one.name for one in cluster.coordinators]
    with hosting(cluster, trial.net, caddy_binary) as site:
        site.open()
        for number in trial.rounds():
            with Visitors(site) as visitors, disks[0].full():
                trial.note(f"the disk of {victim} is full")
                cluster.until(lambda: has_no_room(cluster, victim), "the node says so")
                old = {task for name in REPLICAS for task in running(cluster, name)}
                site.run_version(f"{number + 1}")
                wait_replaced(cluster, lambda task, seen, old=old: task in old)
                trial.note(f"kill all coordinators and {victim}, and start that again")
                cluster.kill(*coordinators, victim, etcd=True)
                cluster.start(victim)
                cluster.until(lambda: cluster.metrics_text(victim), "it is back")
                visitors.wait_answers(100)
                assert site.post(victim)["version"] == f"{number + 1}"
            assert visitors.lost == []
            trial.figure("requests", visitors.answered.total())
            cluster.start(*coordinators)
            trial.settle(60.0)


@scenario(69, needs=NEEDS, budget_s=300)
def test_a_node_that_reboots_with_a_damaged_map_keeps_its_tasks_ports_closed(trial, site):
    cluster, net = site.cluster, site.net
    coordinators = [one.name for one in cluster.coordinators]
    for _ in trial.rounds():
        victim = find_victim(cluster)
        cluster.kill(*coordinators, etcd=True)
        net.power_off(victim)
        cluster.exit_of(victim)
        cluster.clear_memory(victim)
        (cluster.processes[victim].data_dir / MAP_FILE).write_bytes(b"damaged")
        net.power_on(victim)
        trial.note(f"{victim} boots")
        cluster.start(victim)
        ports = cluster.until(partial(list_chosen_ports, net, victim), "a task listens", READY_S)
        endpoint = net.host_of(victim), ports[0]
        assert net.call_at(NODES[0], partial(post_plain, *endpoint, "/"))["node_id"] == victim
        with pytest.raises(TimeoutError):
            socket.create_connection(endpoint, 1.0).close()
        cluster.start(*coordinators)
        trial.settle(60.0)
        site.run_version(f"{trial.rounds_done + 2}")  # tasks that started without a map have no names
        site.wait_answers()


def list_chosen_ports(net, node):
    """Return those on which the node's tasks listen."""
    lines = subprocess.check_output(net.command_at(node, ["ss", "-Hltnp"]), text=True).splitlines()
    ports = (int(line.split()[3].rpartition(":")[2]) for line in lines if '"python3"' in line)
    return [port for port in ports if 20000 <= port <= 32000]


def has_no_room(cluster, node):
    return "start-tasks" in cluster.call(GET_NODE, GetNodeRequest(node_id=node)).node.info.unable


def find_victim(cluster):
    """Return a node with a task of `web`, and if possible of `api`; not that of `chat`."""
    web, api = ({seen.node_id for seen in running(cluster, name).values()} - {NODES[0]} for name in ("web", "api"))
    return min(web & api or web)


def wait_replaced(cluster, is_old, *, ended=True):
    """Wait until all replicas run and none is old; `ended`: and until the old ones have ended."""
    for name, replicas in REPLICAS.items():

        def look(name=name, replicas=replicas):
            tasks = running(cluster, name)
            return len(tasks) == replicas and not any(is_old(*task) for task in tasks.items())

        cluster.until(look, f"{name} is replaced", READY_S)
        if ended:
            wait_running(cluster, name, replicas, READY_S)


def boot(site, node):
    site.cluster.exit_of(node)
    site.cluster.clear_memory(node)
    site.net.power_on(node)
    site.cluster.start(node)
    site.wait_answers()
