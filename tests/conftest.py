"""Settings shared by all tests. The asyncio mode, the timeout and the markers are in setup.cfg."""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Generator

import pytest
from loguru import logger

# A developer who has signed in somewhere runs the same tests as one who has not.
os.environ["CLOUDLESS_CONFIG"] = "/nonexistent/cloudless"
# scripts/install-test-packages puts the programs there that it does not install system-wide.
os.environ["PATH"] += ":/opt/cloudless-test-tools/bin"
# A shell's background job ignores Ctrl-C, and so would every program that a test sends it to.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

pytest_plugins = [
    "tests.caddy_binary",
    "tests.control_groups",
    "tests.docker_engine",
    "tests.faults.rig.plugin",
    "tests.integration.etcd_fixture",
    "tests.plugins.hypothesis_profiles",
    "tests.plugins.strict_skips",
    "tests.plugins.tiers",
]


def pytest_runtest_setup() -> None:
    """Enable logging again. The simulator and the command line disable it for the whole process."""
    logger.enable("cloudless")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Let the collector pass over the thousands of tests, which live as long as the process: each round took longer.

    From then on it looks more seldom: what tests leave behind in between fits into any memory.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000, 20, 20)
        gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keep the tests of a file together when two run at once; all those of the stack, whose ports are fixed; and all
    that share the running cluster."""
    for item in items:
        group = item.path.name
        if item.get_closest_marker("cluster"):
            group = "stack"
        elif shares_cluster(item):
            group = "running cluster"
        item.add_marker(pytest.mark.xdist_group(group))


def shares_cluster(item: pytest.Item) -> bool:
    names = getattr(item, "fixturenames", ())
    return "running_cluster" in names and "own_cluster" not in names
