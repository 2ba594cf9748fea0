"""The CLI and the browser of a cluster's users."""

import json
import shlex
from contextlib import ExitStack, suppress
from dataclasses import replace

from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster_spec import ClusterSpec, Isolation
from tests.integration.console_page import console, go, open_page

CONSOLE_CLUSTER = ClusterSpec(coordinators=1, agents=("agent-1",), tls=True, docker=True, quick_restic=True)
"""For a test that changes cluster settings, or checks a page that lists all projects."""
SHARED_CONSOLE_CLUSTER = replace(CONSOLE_CLUSTER, isolation=Isolation.NAMESPACE)


class Team:
    def __init__(self, cluster, docker_daemon, browser):
        self.cluster = cluster
        self.docker_daemon = docker_daemon
        self.browser = browser
        self.stack = ExitStack()

    def close(self):
        """Close the pages. The report of a failed test includes the printed text of the pages."""
        with self.stack, suppress(Exception):
            for page in (page for context in self.browser.contexts for page in context.pages):
                print(page.url, page.inner_text("body")[-3000:])

    def run(self, command, **settings):
        """Run a CLI command as the admin, and return its output."""
        return must(run_cli(self.cluster, *shlex.split(command), docker_host=self.docker_daemon.host, **settings))

    def read_json(self, command):
        return json.loads(self.run(f"{command} -o json"))

    def create_token(self, user, role, project):
        """The output starts with a warning if the project is not deployed yet."""
        output = self.run(f"token create --role {role} --name {user} --namespace {project} -o json")
        return json.loads(output[output.index("{") :])["token"]

    def open(self, route="", **settings):
        """Return a page of `cloudless console`. Pass CONFIG to use the identity of another user."""
        page = open_page(self.browser, self.stack.enter_context(console(self.cluster, **settings)))
        self.stack.callback(page.context.close)
        go(page, route)
        return page

    def open_as(self, user, role, project, config, route=""):
        """Return a page of a new user who is restricted to one project. `config` receives the context `user`."""
        token = self.create_token(user, role, project)
        address = self.cluster.coordinators[0].address("enrol")
        self.run(f"login --token {token} --name {user} --as {user} --join-address {address}", CONFIG=config, CONTEXT="")
        return self.open(route, CONFIG=config, CONTEXT=user)
