"""A release whose home page fails gets no request from a real proxy."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import replace
from http.client import HTTPConnection

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(replace(COMPOSE_CLUSTER, proxy=True))]

COMPOSE = rf"""
    services:
      web:
        image: {IMAGE}
        restart: always
        init: true
        deploy: {{replicas: 2}}
        environment:
          PAGE: "#!/bin/sh\nprintf 'Status: $STATUS Status\\r\\n\\r\\npage'"
        command:
          - sh
          - -c
          - mkdir /cgi-bin; echo "$$PAGE" >/cgi-bin/index.cgi; chmod +x /cgi-bin/*; exec httpd -f -p 8000 -h /
        x-cloudless:
          ingress: [{{host: shop.test, port: 8000, tls: none}}]
          rollout: {{minReady: 0s, SETTING}}
"""


def fetch_status(cluster):
    agent = cluster.processes["agent-1"]
    with closing(HTTPConnection(agent.host, agent.ports["http"], timeout=60)) as connection:
        try:
            connection.request("GET", "/", headers={"Host": "shop.test"})
            return connection.getresponse().status
        except OSError as error:
            return str(error)


@contextmanager
def record_statuses(cluster):
    statuses, done = set(), threading.Event()

    def visit():
        while not done.wait(0.05):
            statuses.add(fetch_status(cluster))

    with ThreadPoolExecutor() as threads:
        visitor = threads.submit(visit)
        try:
            yield statuses
        finally:
            done.set()
        visitor.result()


def prepare(shell, status, setting=""):
    shell.environment["STATUS"] = str(status)
    shell.write("compose.yaml", COMPOSE.replace("SETTING", setting))


def test_broken_release_gets_no_visitors_until_the_check_is_turned_off(shell, cluster):
    shell.paste("cloudless node label agent-1 edge=true && cloudless network set --proxy-labels edge=true")
    prepare(shell, 200)
    shell.compose("up", "-d")
    cluster.until(lambda: fetch_status(cluster) == 200, "the site works")
    old_tasks = shell.tasks()

    prepare(shell, 500)
    with record_statuses(cluster) as statuses:
        output = shell.compose("up", "-d", code=10).stderr
    assert statuses == {200}
    assert "the home page of shop.test returns status 500" in output
    assert "`x-cloudless: {rollout: {skipHomePageCheck: true}}`" in output
    cluster.until(lambda: shell.tasks() == old_tasks, "only the old tasks remain")

    prepare(shell, 500, "skipHomePageCheck: true")
    shell.compose("up", "-d")
    cluster.until(lambda: fetch_status(cluster) == 500, "the broken version gets visitors")

    prepare(shell, 507)
    output = shell.compose("up", "-d", code=10).stderr
    assert "is running, but the home page of shop.test returns status 507" in output
    assert fetch_status(cluster) == 507, "a failing site accepts any release"


BOOTING_COMPOSE = rf"""
    services:
      web:
        image: {IMAGE}
        restart: always
        init: true
        environment:
          PAGE: "#!/bin/sh\ntest -e /booted && s=200 || s=503\nprintf \"Status: $$s Status\\r\\n\\r\\npage\""
        command:
          - sh
          - -c
          - mkdir /cgi-bin; echo "$$PAGE" >/cgi-bin/index.cgi; chmod +x /cgi-bin/*; httpd -p 8000 -h /; sleep 4; END
        deploy: {{update_config: {{order: stop-first}}}}
        x-cloudless:
          ingress: [{{host: shop.test, port: 8000, tls: none}}]
          rollout: {{minReady: 0s}}
"""


def test_a_site_that_returns_503_while_it_boots_is_deployed_or_restored_only_once_it_answers(shell, cluster):
    shell.paste("cloudless node label agent-1 edge=true && cloudless network set --proxy-labels edge=true")
    shell.write("compose.yaml", BOOTING_COMPOSE.replace("END", "exit 1"))
    assert "keeps crashing" in shell.compose("up", "-d", code=10).stderr
    assert "HEALTHY" not in shell.compose("history").stdout

    for version in (1, 2):
        shell.write("compose.yaml", BOOTING_COMPOSE.replace("END", f"touch /booted; exec sleep 100{version}"))
        shell.compose("up", "-d")
        assert fetch_status(cluster) == 200
    with record_statuses(cluster) as statuses:
        shell.compose("rollback")
        assert fetch_status(cluster) == 200
    assert statuses == {200}
