"""A team whose console is published through a real Caddy. Chromium resolves *.localhost to this machine."""

import http.client
import json
import socket
import ssl
from contextlib import closing, suppress
from dataclasses import replace
from typing import NamedTuple

from tests.integration.console.team import CONSOLE_CLUSTER, Team
from tests.integration.console_page import go, visit
from tests.waiting import DEADLINE_S

HOST = "console.team.localhost"
SIBLING_HOST = "app.team.localhost"
PUBLISHED_CLUSTER = replace(CONSOLE_CLUSTER, proxy=True)


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    text: str


class Proxy:
    """The proxy of one agent."""

    def __init__(self, agent):
        self.agent = agent
        self.http_port, self.https_port = agent.ports["http"], agent.ports["https"]

    def request(self, host, root_pem, verb="GET", path="/", headers=None, body=None):
        """Send a request over verified HTTPS, or over plain HTTP if `root_pem` is None."""
        port = self.https_port if root_pem else self.http_port
        with closing(http.client.HTTPConnection(host, port)) as connection:
            connection.sock = socket.create_connection((self.agent.host, port), DEADLINE_S)
            if root_pem:
                tls = ssl.create_default_context(cadata=root_pem)
                connection.sock = tls.wrap_socket(connection.sock, server_hostname=host)
            headers = ({} if body is None else {"Content-Type": "application/json"}) | (headers or {})
            connection.request(verb, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read().decode())

    def find_status(self, *arguments, **options):
        """Return the status of a request, or None if the connection or the handshake fails."""
        with suppress(OSError):
            return self.request(*arguments, **options).status


class PublishedTeam(Team):
    def __init__(self, cluster, docker_daemon, browser):
        super().__init__(cluster, docker_daemon, browser)
        self.proxy = Proxy(cluster.agents[0])
        self.origin = f"https://{HOST}:{self.proxy.https_port}"
        self.run(f"console publish {HOST}")
        self.root_pem = self.run("certificate root")

    def request(self, verb, path, headers=None, body=None):
        return self.proxy.request(HOST, self.root_pem, verb, path, headers, body)

    def new_page(self, **options):
        """Return a blank page in a browser profile without cookies."""
        context = self.browser.new_context(ignore_https_errors=True, **options)
        self.stack.callback(context.close)
        return context.new_page()

    def sign_in(self, link_arguments="", route="", **options):
        """Return a page that has signed in with the link from `cloudless console link LINK_ARGUMENTS`."""
        link = next(word for word in self.run(f"console link {link_arguments}").split() if "#token=" in word)
        return self.open_link(link, route, **options)

    def open_link(self, link, route="", **options):
        page = self.new_page(**options)
        visit(page, link, "button")
        page.get_by_role("button", name="Sign in", exact=True).click()
        page.wait_for_selector("#link[data-phase=live]", state="attached")
        go(page, route)
        return page

    def deploy_sibling(self):
        """Deploy the workload `app` on a sibling subdomain of the console, and return its origin."""
        self.cluster.apply(build_application(SIBLING_HOST))
        self.cluster.until(
            lambda: self.proxy.find_status(SIBLING_HOST, self.root_pem) == 200, "the application responds"
        )
        return f"https://{SIBLING_HOST}:{self.proxy.https_port}"


def build_application(host):
    """Return the manifest of a web server with a route for `host`."""
    return f"""
apiVersion: cloudless/v1
kind: Workload
metadata: {{name: app}}
spec:
  command: [sh, -c, 'exec python3 -m http.server --bind 127.0.0.1 $CLOUDLESS_PORT_HTTP']
  ports: [{{name: http}}]
  ingress: [{{host: "{host}", tls: internal}}]
"""
