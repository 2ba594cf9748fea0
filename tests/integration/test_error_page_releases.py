"""The error page of a Compose project reaches a real proxy, and follows the project's releases."""

from contextlib import closing, suppress
from dataclasses import replace
from http.client import HTTPConnection

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(replace(COMPOSE_CLUSTER, proxy=True))]

COMPOSE = f"""
    services:
      web:
        image: {IMAGE}
        init: true
        command: httpd -f -p 8000 -h /
        x-cloudless:
          ingress: [{{host: shop.test, port: 8000, tls: none, errorPage: ./error.html, holdTimeout: $HOLD}}]
          rollout: {{minReady: 0s}}
"""


def wait_for_page(cluster, text):
    def is_shown():
        agent = cluster.processes["agent-1"]
        with closing(HTTPConnection(agent.host, agent.ports["http"], timeout=60)) as connection, suppress(OSError):
            connection.request("GET", "/", headers={"Host": "shop.test", "Accept": "text/html"})
            response = connection.getresponse()
            return response.status == 503 and response.read().decode().startswith(text)

    cluster.until(is_shown, f"the proxy shows {text}")


def prepare(shell, version, hold):
    shell.environment["HOLD"] = hold
    shell.write("error.html", f"<p>{version} ${{HOLD}} <!-- message --></p>")


def test_a_page_changes_and_is_rolled_back_without_a_restart(shell, cluster):
    shell.paste("cloudless node label agent-1 edge=true && cloudless network set --proxy-labels edge=true")
    shell.write("compose.yaml", COMPOSE)
    prepare(shell, "first", hold="0")
    shell.compose("up", "-d")
    tasks = shell.tasks()
    shell.paste("cloudless ingress maintenance on a --message '<soon>'")
    wait_for_page(cluster, "<p>first ${HOLD} &lt;soon&gt;</p>")

    prepare(shell, "second", hold="1m")
    plan = shell.compose("up", "--dry-run")
    assert (plan.stdout + plan.stderr).count('"errorPage": "error-page-') == 2
    assert "interruption" not in plan.stdout + plan.stderr
    shell.compose("up", "-d")
    wait_for_page(cluster, "<p>second ${HOLD} &lt;soon&gt;</p>")
    shell.compose("rollback", "-y")
    wait_for_page(cluster, "<p>first ${HOLD} &lt;soon&gt;</p>")
    assert shell.tasks() == tasks

    shell.paste("cloudless ingress maintenance off a")
    shell.compose("stop")
    wait_for_page(cluster, "<p>first ${HOLD} <!-- message --></p>")
