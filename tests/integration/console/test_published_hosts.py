"""The published console on several hosts, with real proxies and a real ACME server."""

import json

import pytest

from tests.acme_authority import AcmeAuthority
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import Loopback
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, enable_proxy, start_cluster
from tests.integration.console.published import Proxy, build_application

pytestmark = pytest.mark.integration

HOST = "console.team.test"


class TwoHosts(Loopback):
    def host_of(self, name):
        return "127.0.0.2" if name == "worker" else super().host_of(name)


@pytest.fixture
def cluster(tmp_path_factory, caddy_binary):
    spec = ClusterSpec(agents=("local", "worker"), tls=True)
    with declare_cluster(spec, tmp_path_factory.mktemp("hosts"), place=TwoHosts()) as cluster:
        for agent in cluster.agents:
            enable_proxy(agent)
        yield cluster


def test_only_coordinator_hosts_serve_the_console_and_it_survives_a_coordinator(cluster, caddy_binary, tmp_path):
    local, worker = (Proxy(agent) for agent in cluster.agents)
    # The worker claims to be on the coordinators' host, at the port of the agent that really is there.
    worker.agent.settings["ADVERTISE_ADDR"] = local.agent.address()
    start_cluster(cluster)

    def run(*arguments):
        return must(run_cli(cluster, *arguments))

    run("node", "label", "worker", "edge=true")
    run("network", "set", "--proxy-labels", "edge=true")
    cluster.apply(build_application("*"))
    with AcmeAuthority(caddy_binary, tmp_path / "ca", validate_at=f"127.0.0.1:{local.http_port}") as authority:
        root_pem = authority.root_file.read_text()
        run("network", "set", "--acme-directory", authority.directory, "--acme-roots", authority.root_file)
        run("console", "publish", HOST, "--no-wait")
        cluster.until(lambda: local.find_status(HOST, root_pem, path="/console/") == 200, "the console is served")

    status = json.loads(run("console", "status", "-o", "json"))
    assert [node["id"] for node in status["console"]["nodes"]] == ["local"]
    assert "has not been verified" in status["servers"][1]["problem"]
    cluster.until(lambda: worker.find_status(HOST, None) == 421, "the route for any host skips the console")
    assert worker.find_status(HOST, root_pem) is None
    assert local.find_status("other.test", None) == 404
    assert local.request(HOST, None).headers["Location"] == f"https://{HOST}:{local.https_port}/"
    for path in ("/livez", "/metrics", "/v1/../livez"):
        assert local.find_status(HOST, root_pem, path=path) == 404

    preferred = min(cluster.coordinators, key=lambda process: process.address("http"))
    cluster.kill(preferred.name, etcd=True)
    cluster.until(lambda: local.find_status(HOST, root_pem, path="/console/") == 200, "another coordinator responds")

    cluster.until(lambda: run_cli(cluster, "console", "unpublish").code == 0, "the console is unpublished")
    cluster.until(lambda: local.find_status(HOST, None) is None, "the unused proxy stops")
