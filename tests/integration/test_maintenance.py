"""The maintenance page of a real proxy stays through releases and reboots, and raises no outage."""

import asyncio
import json
import shutil
from dataclasses import replace

import pytest

from cloudless.adapters.caddy.process import find_process
from cloudless.adapters.caddy.proxy_directory import DIRECTORY_NAME, ProxyDirectory
from cloudless.core.network.proxy.caddy_config_snippets import MAINTENANCE
from tests.docker_engine import IMAGE
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import ClusterSpec, with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER
from tests.integration.proxy_visitor import fetch

pytestmark = pytest.mark.integration

COMPOSE = rf"""
    services:
      web: &web
        image: {IMAGE}
        restart: always
        init: true
        environment:
          PAGE: "#!/bin/sh\nprintf 'Status: $STATUS Status\\r\\n\\r\\n$VERSION'"
        command:
          - sh
          - -c
          - mkdir /cgi-bin; echo "$$PAGE" >/cgi-bin/index.cgi; chmod +x /cgi-bin/*; exec httpd -f -p 8000 -h /
        x-cloudless:
          ingress: [{{host: shop.test, port: 8000, tls: none}}]
          rollout: {{minReady: 0s}}
      admin:
        <<: *web
        profiles: [admin]
        x-cloudless:
          ingress: [{{host: admin.test, port: 8000, tls: none}}]
          rollout: {{minReady: 0s}}
"""
STAFF = "127.0.0.77"
MESSAGE = "Back <b>soon</b> {http.request.host}"
PAGE = (503, f"503 Service Unavailable: down for maintenance\n{MESSAGE}\n")


def deploy(shell, version, *options, status=200, code=0):
    shell.environment |= {"VERSION": version, "STATUS": str(status)}
    return shell.compose(*options, "up", "-d", code=code).stderr


def switch(shell, *words):
    result = shell.cloudless("ingress", "maintenance", *words)
    print(result.stderr, result.stdout)
    assert result.returncode == 0, result.stderr


def list_problem_kinds(shell):
    status = json.loads(shell.cloudless("cluster", "status", "-o", "json").stdout)
    return {problem["kind"] for problem in status["clusterProblems"] if problem["workloads"]}


@pytest.mark.docker
@with_cluster(replace(COMPOSE_CLUSTER, proxy=True))
def test_visitors_see_the_page_until_it_is_switched_off(shell, cluster):
    shell.paste("cloudless node label agent-1 edge=true && cloudless network set --proxy-labels edge=true")
    shell.write("compose.yaml", COMPOSE)
    deploy(shell, "v1")
    cluster.until(lambda: fetch(cluster) == (200, "v1"), "the site works")

    # A command returns only when its change is in effect, so the checks after it need not wait.
    switch(shell, "on", "--message", MESSAGE, "--allow-from", STAFF)
    assert (fetch(cluster), fetch(cluster, STAFF)) == (PAGE, (200, "v1"))
    assert "is in maintenance" in shell.compose("ps").stderr

    assert "returns status 500" in deploy(shell, "broken", status=500, code=10)
    assert "still see the maintenance page" in deploy(shell, "v2", "--profile", "admin")
    cluster.until(lambda: fetch(cluster, STAFF, "admin.test") == (200, "v2"), "the new service is routed")
    cluster.until(lambda: fetch(cluster, STAFF) == (200, "v2"), "the staff sees the release")
    assert (fetch(cluster), fetch(cluster, host="admin.test")) == (PAGE, PAGE)

    assert "still see the maintenance page" in shell.compose("rollback", "--yes").stderr
    cluster.until(lambda: fetch(cluster, STAFF) == (200, "v1"), "the staff sees the rollback")
    assert fetch(cluster) == PAGE

    shell.compose("down")
    deploy(shell, "v3")
    cluster.until(lambda: fetch(cluster, STAFF) == (200, "v3"), "the project is deployed again")
    assert fetch(cluster) == PAGE
    assert list_problem_kinds(shell) == {"site-maintenance"}

    switch(shell, "on")
    assert (fetch(cluster), fetch(cluster, STAFF)) == (PAGE, (200, "v3"))
    switch(shell, "on", "--message", "", "--allow-from", "")
    assert fetch(cluster, STAFF) == (503, "503 Service Unavailable: down for maintenance\n")
    switch(shell, "off")
    assert fetch(cluster) == (200, "v3")
    assert list_problem_kinds(shell) == set()


@with_cluster(ClusterSpec(coordinators=1, agents=("agent-1",), proxy=True))
def test_the_page_returns_after_a_reboot_without_a_coordinator(cluster):
    cluster.apply(
        manifest_of("web", replicas=0, ports=[{"name": "http"}], ingress=[{"host": "shop.test", "tls": "none"}])
    )
    must(run_cli(cluster, "ingress", "maintenance", "on", "default/web", "--message", MESSAGE))
    assert fetch(cluster) == PAGE
    cluster.stop("agent-1")
    cluster.kill("coordinator-1", etcd=True)
    home = ProxyDirectory(cluster.processes["agent-1"].data_dir / DIRECTORY_NAME)
    asyncio.run(find_process(home).stop(0))
    shutil.rmtree(home.path / MAINTENANCE)
    cluster.clear_memory("agent-1")
    cluster.start("agent-1")
    cluster.until(lambda: fetch(cluster)[0], "the proxy listens again")
    assert fetch(cluster) == PAGE
