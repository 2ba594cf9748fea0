"""A cluster of one coordinator and one Docker node, with the CLI and the browser of its users."""

import json
import shlex
from contextlib import ExitStack, closing, suppress

from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import LocalCluster
from tests.integration.console_page import console, go, open_page
from tests.integration.trusted import Trusted
from tests.restic_repository import write_wrapper


class Team:
    def __init__(self, root, binary, docker_daemon, browser):
        self.browser = browser
        self.docker_daemon = docker_daemon
        self.stack = ExitStack()
        self.cluster = self.stack.enter_context(closing(LocalCluster(root, binary.path, trust=Trusted(root))))
        self.cluster.add_coordinators(["coordinator-1"])
        self.cluster.found_together()
        self.cluster.add_agent("agent-1")
        self.cluster.processes["agent-1"].settings |= {"DOCKER_ENABLED": "true", "DOCKER_HOST": docker_daemon.host}

    def start(self):
        cluster, restic = self.cluster, write_wrapper(self.cluster.root)
        for process in cluster.processes.values():
            process.settings["RESTIC_BIN"] = restic
        cluster.start(*(process.name for process in cluster.coordinators))
        cluster.trust.begin(cluster.coordinators)
        cluster.start(*(process.name for process in cluster.agents))
        cluster.wait_ready()

        def has_docker():
            return any("docker" in node.info.executors for node in cluster.call(LIST_NODES, ListNodesRequest()).nodes)

        cluster.until(has_docker, "a node can run containers")

    def close(self):
        """Stop everything. The report of a failed test includes the printed text of the pages."""
        with self.stack, suppress(Exception):
            for page in (page for context in self.browser.contexts for page in context.pages):
                print(page.url, page.inner_text("body")[-3000:])

    def run(self, command, **settings):
        """Run a CLI command as the admin, and return its output."""
        return must(run_cli(self.cluster, *shlex.split(command), docker_host=self.docker_daemon.host, **settings))

    def read_json(self, command):
        return json.loads(self.run(f"{command} -o json"))

    def open(self, route="", **settings):
        """Return a page of `cloudless console`. Pass CONFIG to use the identity of another user."""
        page = open_page(self.browser, self.stack.enter_context(console(self.cluster, **settings)))
        self.stack.callback(page.context.close)
        go(page, route)
        return page
