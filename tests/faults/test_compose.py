"""Compose projects on three nodes with an engine each, which share nothing but the network."""

from __future__ import annotations

import io
import json
import shutil
import tarfile
from contextlib import closing
from functools import partial
from urllib.request import ProxyHandler, build_opener

import pytest

from cloudless.client.transport.rpc_catalog import LIST_TASKS
from cloudless.core.compose.names import to_object_name
from cloudless.rpc.v1.workload_pb2 import ListTasksRequest
from tests import compose_samples as samples
from tests.docker_engine import image_layer
from tests.faults.compose import shop
from tests.faults.compose.machines import start_machines
from tests.faults.rig.scenario import Need, scenario
from tests.faults.site.hosting import HOST, NODES, hosting
from tests.postgresql import load_image

NEEDS = (Need.ROOT, Need.NETNS, Need.DOCKER)
NOT_RUN = {
    "plex": "mounts media of its machine",
    "portainer": "mounts the socket of its machine's Docker",
    "traefik-golang": "is refused",
    "wasmedge-mysql-nginx": "is refused",
    "wireguard": "mounts its machine's kernel modules",
}
UNDECLARED = 7777
LISTENING = (80, 3000, 4200, 5000, 5601, 6379, 8000, 8080, 9090, 9200, 25565, UNDECLARED)
MOVED = {3000: 13000, 8080: 18080, 9090: 19090}
STAND_IN = f"""#!/bin/sh
mkdir -p /tmp/www; echo "$CLOUDLESS_WORKLOAD" >/tmp/www/index.html
for port in {" ".join(map(str, LISTENING))}; do httpd -p $port -h /tmp/www; done
trap exit INT TERM; sleep 100000 & wait
"""


@scenario(70, needs=(*NEEDS, Need.POSTGRESQL), budget_s=900)
def test_a_project_moves_from_docker_compose_to_three_nodes_with_its_data(trial, caddy_binary):
    docker_compose = shutil.which("docker-compose") or pytest.skip("needs docker-compose")
    machines = start_machines(trial, caddy_binary)
    cluster, folder = trial.cluster, shop.lay_out(trial.root)
    load_image(machines.own, "1")
    for service in ("web", "worker"):  # Compose itself builds only with buildx
        machines.run(folder, "docker", "build", "--tag", f"shop-{service}", "app")
    machines.run(folder, docker_compose, "up", "--detach", "--wait", "--no-build")
    order = ("/bin/busybox", "wget", "-qO-", f"http://127.0.0.1:8000{shop.ORDER}")
    answers = [json.loads(machines.run(folder, docker_compose, "exec", "-T", "web", *order).stdout) for _ in range(5)]
    assert answers[-1]["counts"][0] == 5

    with hosting(cluster, trial.net, caddy_binary) as site:
        site.dns.hold(HOST, "A", *map(trial.net.host_of, NODES))
        for _ in trial.rounds():
            began_s = trial.note("the one command")
            said = machines.compose(folder, "--profile", "edge", "up", "--detach", "--take-over")
            trial.figure("up_s", trial.note("it runs") - began_s)
            assert f"https://{HOST}" in said.stdout + said.stderr
            post = partial(site.post, host=HOST, path=shop.ORDER)
            assert cluster.until(partial(post, NODES[0]), "HTTPS answers", 90.0)["counts"][0] == 6
            site.wait_answers(path=shop.ORDER)
            cluster.until(lambda: post(NODES[1])["counts"][1] > 6, "the worker does new orders", 60.0)
            assert {task.desired.node_id for task in list_tasks(cluster, "web")} == set(NODES)
            assert machines.run(folder, docker_compose, "ps", "--quiet").stdout == ""
            assert "shop_db_data" in machines.run(folder, "docker", "volume", "ls").stdout

            before = {task.desired.id for task in list_tasks(cluster)}
            machines.compose(folder, "--profile", "edge", "up", "--detach")
            assert {task.desired.id for task in list_tasks(cluster)} == before

            count = post(NODES[2])["counts"][0]
            (folder / "motd.txt").write_text("sale")
            (folder / "app/order").write_text(shop.FILES["app/order"].replace('"version": 1', '"version": 2'))
            machines.compose(folder, "--profile", "edge", "up", "--detach", "--build")
            for number, node in enumerate(NODES, count + 1):
                answer = post(node)
                assert (answer["version"], answer["motd"], answer["counts"][0]) == (2, "sale", number)
            trial.settle()


def list_tasks(cluster, service=""):
    tasks = cluster.call(LIST_TASKS, ListTasksRequest(namespace="shop", workload=service)).tasks
    return [task for task in tasks if task.state == "RUNNING"]


@scenario(71, needs=NEEDS, budget_s=2400)
def test_public_files_run_on_three_nodes_and_their_services_answer_one_another(trial, caddy_binary):
    samples.require_samples()
    machines = start_machines(trial, caddy_binary)
    load_stand_in(machines.own)
    moves = [f"--port={old}={new}" for old, new in MOVED.items()]
    for _ in trial.rounds():
        for count, name in enumerate((name for name in samples.NAMES if name not in NOT_RUN), 1):
            trial.note(name)
            folder, services = samples.lay_out(name, trial.root), samples.read(name)["services"]
            for service in services.values():
                if "build" not in service:
                    machines.run(folder, "docker", "tag", samples.STAND_IN, service["image"])
            machines.compose(folder, "up", "--detach", "--accept=public-database", *moves)
            for service in services:
                assert look_around(machines, folder, service, services) == expect_around(service, services), name
                check_published(trial, service, services[service])
            machines.compose(folder, "down", "--volumes", "--yes")
            trial.figure("projects", count)
        trial.settle()


def look_around(machines, folder, service, services):
    """Return who answers a service at a port that nobody has declared, and what its mounts hold."""
    reached = [other for other in services if shares_network(services[service], services[other])]
    asks = [
        f"for _ in $(seq 40); do timeout 2 wget -qO- {one}:{UNDECLARED} && break; sleep 0.5; done" for one in reached
    ]
    asks += [f"timeout 2 wget -qO- {other}:{UNDECLARED}" for other in services if other not in reached]
    for source, target in samples.list_sent(services[service]):
        asks.append(f"cat {target if samples.is_file(source) else f'{target}/stand-in'}; echo")
    return machines.compose(folder, "exec", "-T", service, "sh", "-c", "; ".join([*asks, "true"])).stdout.split()


def expect_around(service, services):
    reached = [to_object_name(other) for other in services if shares_network(services[service], services[other])]
    return [*reached, *(source for source, _ in samples.list_sent(services[service]))]


def shares_network(one, other):
    return bool({*one.get("networks", ["default"])} & {*other.get("networks", ["default"])})


def check_published(trial, name, service):
    opener = build_opener(ProxyHandler({}))
    for outer, inner in (str(port).split(":") for port in service.get("ports", ())):
        for node in NODES if inner.isdecimal() and int(inner) in LISTENING else ():
            url = f"http://{trial.net.host_of(node)}:{MOVED.get(int(outer), outer)}/"
            answer = trial.cluster.until(lambda url=url: opener.open(url, timeout=2).read(), url)
            assert answer.decode().strip() == to_object_name(name)


def load_stand_in(engine):
    """Import an image that answers with its workload's name whatever it is told to run, and passes health checks."""
    layer = io.BytesIO(image_layer())
    files = {"stand-in": STAND_IN, "etc/passwd": "root:x:0:0::/:/bin/sh\npostgres:x:70:70::/:/bin/sh\n"}
    files |= dict.fromkeys(("bin/curl", "bin/mysqladmin", "bin/pg_isready"), "#!/bin/sh\n")
    with tarfile.open(fileobj=layer, mode="a") as archive:
        for name, text in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(text), 0o755
            archive.addfile(entry, io.BytesIO(text.encode()))
    repository, _, tag = samples.STAND_IN.rpartition(":")
    with closing(engine.client()) as client:
        client.import_image_from_data(layer.getvalue(), repository, tag, changes=['ENTRYPOINT ["/stand-in"]'])
