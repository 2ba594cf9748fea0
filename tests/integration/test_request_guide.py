"""The commands of the guide "Find a slow or failed request" print what it shows, with a real proxy."""

import json
import re
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from http.client import HTTPConnection

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import Isolation, with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER
from tests.integration.manual_samples import REQUESTS_GUIDE, check_samples

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    with_cluster(replace(COMPOSE_CLUSTER, agents=("h1",), proxy=True, isolation=Isolation.NEW_CLUSTER)),
]
FIRST_FIGURES_S = 420
"""Response times are sampled once a minute."""
HOST = "shop.example.com"
DOCKERFILE = f"FROM {IMAGE}\nSTOPSIGNAL SIGKILL\nCOPY app.sh /\nCMD nc -ll -p 8000 -e sh /app.sh\n"
APPLICATION = r"""
    read -r method path rest
    while read -r line && [ ${#line} -gt 1 ]; do :; done
    case $path in
      /checkout) exit ;;
      /cart) status="500 Error" ;;
      /search*) sleep 3 ;;
    esac
    printf 'HTTP/1.1 %s\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok' "${status:-200 OK}"
"""


def visit(cluster, path, method="GET"):
    """Return the status and the request ID."""
    agent, context = cluster.processes["h1"], ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # The certificate is from the internal CA.
    with closing(HTTPConnection(HOST)) as connection:
        try:
            plain = socket.create_connection((agent.host, agent.ports["https"]), timeout=60)
            connection.sock = context.wrap_socket(plain, server_hostname=HOST)
            connection.request(method, path)
            response = connection.getresponse()
        except OSError as error:
            return 0, str(error)
        return response.status, response.getheader("X-Request-Id")


def browse(cluster):
    with ThreadPoolExecutor(8) as visitors:
        list(visitors.map(lambda path: visit(cluster, path), ["/", "/products/7", "/search?q=shoes"] * 16))


def test_shop_requests_are_found_as_the_guide_shows(shell, cluster):
    guide, outputs = REQUESTS_GUIDE.read_text(), {}

    def run(command, **replacements):
        result = shell.cloudless(*(replacements.get(word, word) for word in command.split()))
        print(f"$ cloudless {command}\n{result.stderr}{result.stdout}")
        outputs[command] = re.sub(rf"(?<={HOST}):\d+", "", result.stderr + result.stdout)
        outputs[command] = outputs[command].replace(time.strftime("%b ", time.gmtime()), "Jan ")
        return result

    shell.environment["TZ"] = "UTC"
    compose = re.search(r"```yaml.*?\n(.*?)```", guide, re.S)[1]
    assert "port: 8000" in compose
    shell.write("compose.yaml", compose.replace("port: 8000", "port: 8000, tls: internal"))
    shell.write("Dockerfile", DOCKERFILE)
    shell.write("app.sh", APPLICATION)
    shell.compose("up", "-d")
    cluster.until(lambda: visit(cluster, "/")[0] == 200, "the site works")

    start = time.strftime("%H:%M", time.gmtime())
    assert visit(cluster, "/cart")[0] == 500
    status, request_id = visit(cluster, "/checkout", "POST")
    assert status == 502
    browse(cluster)

    run(
        "logs --requests --status 5xx --since 14:00 --until 14:10",
        **{"14:00": start, "14:10": time.strftime("%H:%M", time.gmtime())},
    )
    run("logs --id 55c046d2", **{"55c046d2": request_id})
    run("logs --requests --slower-than 1s --tail 2")
    found = json.loads(run(f"logs --id {request_id} -o json").stdout)
    assert (found["id"], found["path"], found["status"]) == (request_id, "/checkout", 502)
    assert run("logs --id 00000000").returncode == 4

    deadline_s = time.monotonic() + FIRST_FIGURES_S
    while f"{HOST} is slow" not in outputs.get("doctor", ""):  # The verdict depends on the load of this machine.
        assert time.monotonic() < deadline_s, "the doctor does not report the slow route"
        browse(cluster)
        run("doctor")
    run("ingress list")
    check_samples([REQUESTS_GUIDE], outputs)
