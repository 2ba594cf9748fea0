"""A planned stop of a database fails no request of the site that uses it, through a real proxy."""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import replace
from http.client import HTTPConnection

import pytest

from tests.docker_engine import IMAGE
from tests.free_ports import free_ports
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(replace(COMPOSE_CLUSTER, proxy=True))]

# Each request uses the database only after a second. The database has no health check, and opens its port late.
# This cluster has no service addresses, so the application uses a published port.
COMPOSE = rf"""
    services:
      web:
        image: {IMAGE}
        init: true
        depends_on: [db]
        network_mode: host
        environment:
          PAGE: |
            #!/bin/sh
            sleep 1
            wget -q -O /dev/null http://127.0.0.1:$DB_PORT/etc/hosts && status=200 || status=500
            printf 'Status: %s Status\r\n\r\npage' $$status
        command:
          - sh
          - -c
          - mkdir /cgi-bin; echo "$$PAGE" >/cgi-bin/index.cgi; chmod +x /cgi-bin/*; exec httpd -f -p $WEB_PORT -h /
        x-cloudless:
          ingress: [{{host: shop.test, port: $WEB_PORT, tls: none}}]
          rollout: {{minReady: 0s}}
      db: {{
        image: {IMAGE}, command: [sh, -c, "sleep 2; exec httpd -f -p 9000 -h /"], ports: ["$DB_PORT:9000"],
        environment: [SETTING], volumes: ["data:/data"], {QUICK}
      }}
    volumes:
      data:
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
def count_statuses(cluster):
    """Send requests at a fixed rate, also while earlier ones wait."""
    statuses, responses, done = Counter(), [], threading.Event()

    def visit():
        while not done.wait(0.2):
            responses.append(threads.submit(fetch_status, cluster))

    with ThreadPoolExecutor(200) as threads:
        visitor = threads.submit(visit)
        try:
            cluster.until(lambda: responses and responses[0].done(), "the first request is answered")
            yield statuses
        finally:
            done.set()
        visitor.result()
    statuses.update(response.result() for response in responses)


def test_held_requests_survive_a_release_and_a_restart_of_the_database(shell, cluster):
    shell.paste("cloudless node label agent-1 edge=true && cloudless network set --proxy-labels edge=true")
    shell.write("compose.yaml", COMPOSE)
    web_port, db_port = free_ports(2)
    shell.environment |= {"WEB_PORT": str(web_port), "DB_PORT": str(db_port), "SETTING": "old"}
    shell.compose("up", "-d")
    cluster.until(lambda: fetch_status(cluster) == 200, "the site works")

    shell.environment["SETTING"] = "new"
    with count_statuses(cluster) as statuses:
        shell.compose("up", "-d")
        shell.compose("restart", "db")
        assert fetch_status(cluster) == 200
    assert statuses.keys() == {200}

    shell.compose("stop", "db")
    assert fetch_status(cluster) == 500
