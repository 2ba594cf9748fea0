"""Run every example of the client library's guide on a cluster of three coordinators with TLS.

The examples depend on each other, so they run in the order of the guide. They delete all of their workloads.
"""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import cloudless
from tests.architecture.tree import ROOT
from tests.docker_engine import IMAGE, find_lack
from tests.integration.cluster_spec import ClusterSpec, run_cluster
from tests.python_examples import FILES, list_examples
from tests.restic_binary import needs_restic
from tests.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.skipif(bool(find_lack()), reason=find_lack() or "runs here"),
]
AGENTS = ("agent-1", "agent-2")
COUNTER = {
    "apiVersion": "cloudless/v1",
    "kind": "Workload",
    "metadata": {"name": "counter", "namespace": "streams"},
    "spec": {
        "command": ["sh", "-c", "i=0; while :; do echo $((i += 1)); sleep 0.2; done"],
        "rollout": {"minReady": "0s"},
    },
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, _docker_daemon):
    spec = ClusterSpec(agents=AGENTS, tls=True, docker=True)
    with run_cluster(spec, tmp_path_factory.mktemp("python"), _docker_daemon) as cluster:
        yield cluster


@pytest.fixture
def run_example(cluster, docker_daemon, tmp_path, monkeypatch):
    """Return a function that runs an example as a signed-in user. It must print its documented output and no more."""
    settings = {f"CLOUDLESS_{name}": value for name, value in cluster.trust.cli_settings().items()}
    for name, value in settings.items():
        monkeypatch.setenv(name, value)
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "PYTHONPATH": str(ROOT),
        "DOCKER_HOST": docker_daemon.host,
        **settings,
    }
    subprocess.run(["docker", "tag", IMAGE, "busybox:1.36"], env=environment, check=True)
    for name, content in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(content)

    def run(example, **variables):
        result = subprocess.run(
            [sys.executable, "-W", "error", "-c", example.source],
            cwd=tmp_path, env=environment | variables, capture_output=True, text=True, timeout=DEADLINE_S, check=False,
        )  # fmt: skip
        assert (result.stderr, result.stdout, result.returncode) == ("", example.output, 0), example.name

    return run


@needs_restic
def test_all_examples_and_open_streams_continue_when_the_leader_fails(cluster, run_example):
    """The leader is killed while the first example waits for its rollout. Every program tries that leader first."""
    leader = cluster.leader()
    addresses = ",".join(cluster.processes[name].address() for name in (leader, *cluster.followers()))
    first_example, *other_examples = list_examples()

    with cloudless.connect(coordinators=addresses) as connection, ThreadPoolExecutor(1) as pool:
        connection.workloads.apply(COUNTER).wait()
        events, lines = connection.events.watch(), connection.workloads.logs("streams/counter", follow=True)
        numbers = [int(next(lines).text)]

        running = pool.submit(run_example, first_example, CLOUDLESS_COORDINATORS=addresses)
        watched = read_until(events, lambda event: event.subject == "workload/default/web")
        cluster.kill(leader, etcd=True)
        running.result()
        assert cluster.leader() != leader

        last_number = int(list(connection.workloads.logs("streams/counter", tail=1))[-1].text) + 3
        numbers += [int(line.text) for line in read_until(lines, lambda line: int(line.text) >= last_number)]
        assert set(numbers) == set(range(1, last_number + 1))
        connection.workloads.delete("streams/counter")

        for example in other_examples:
            run_example(example, CLOUDLESS_COORDINATORS=addresses)

        listed = connection.events.list(limit=1000)
        expected = {event.id for event in listed if event.id >= watched[0].id}
        missing = expected - {event.id for event in watched}
        watched += read_until(events, lambda event: missing.discard(event.id) or not missing)
        ids = [event.id for event in watched]
        assert len(ids) == len(set(ids))
        assert not [workload.name for workload in connection.workloads.list()]


def read_until(stream, is_last):
    items = []
    for item in stream:
        items.append(item)
        if is_last(item):
            return items
    raise AssertionError(f"the stream ended after {items}")
