"""A host for each module, with a resolver of its own, and agents on it for each test."""

from __future__ import annotations

import shutil
import subprocess
from contextlib import ExitStack, closing

import pytest

from tests.faults.rig import sandbox
from tests.mock_resolver import mock_resolver
from tests.processes.names.host import OUTSIDE, Agent, Host

LOOK_UP = r"""
#include <netdb.h>
#include <stdio.h>
int main(int count, char **names) {
    for (int i = 1; i < count; i++) {
        struct addrinfo wanted = {0}, *found;
        char address[64] = "-";
        if (!getaddrinfo(names[i], 0, &wanted, &found))
            getnameinfo(found->ai_addr, found->ai_addrlen, address, sizeof address, 0, 0, NI_NUMERICHOST);
        puts(address);
    }
}
"""


@pytest.fixture(scope="session")
def tools(tmp_path_factory):
    """A folder with a program that looks names up, by each C library, called as its compiler is."""
    if not all(map(shutil.which, ("nft", "iptables", "gcc", "musl-gcc"))):
        pytest.skip(
            "needs nft, iptables and musl-gcc (Debian: apt-get install nftables iptables gcc libc6-dev musl-tools)"
        )
    if lack := sandbox.lack():
        pytest.skip(f"needs network namespaces: {lack}")
    folder = tmp_path_factory.mktemp("tools")
    for compiler in ("gcc", "musl-gcc"):
        subprocess.run([compiler, "-static", "-xc", "-o", folder / compiler, "-"], input=LOOK_UP, text=True, check=True)
    return folder


@pytest.fixture(scope="module")
def host(tools):
    with closing(Host(tools)) as host, ExitStack() as stack:
        host.do(stack.enter_context, mock_resolver("127.0.0.53", 53, OUTSIDE))
        yield host


@pytest.fixture
def new_agent(host, tmp_path):
    with ExitStack() as stack:

        def new(*arguments, **named):
            agent = Agent(host, tmp_path, *arguments, **named)
            stack.callback(host.do, agent.close)
            return agent

        yield new
