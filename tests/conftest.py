"""Settings shared by all tests. The asyncio mode, the timeout and the markers are in setup.cfg."""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Generator

import pytest
from loguru import logger

from tests import debian_docker

# A developer who has signed in somewhere runs the same tests as one who has not.
os.environ["CLOUDLESS_CONFIG"] = "/nonexistent/cloudless"
os.environ.pop("CLOUDLESS_CREDENTIAL", None)
# Tests run agent components that fork during gRPC calls, so they need the same setting as the agent.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
# scripts/install-test-packages puts the programs there that it does not install system-wide.
os.environ["PATH"] += ":/opt/cloudless-test-tools/bin"
if suite := os.environ.get("TEST_DOCKER"):
    os.environ.update(debian_docker.build_environment(suite))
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
    "tests.plugins.tiers",
    "tests.plugins.durations",
    "tests.plugins.parallelism",
    "tests.plugins.repeat_commands",
    "tests.plugins.selection",
    "tests.plugins.strict_skips",
]


def pytest_runtest_setup() -> None:
    """Enable logging again. The simulator and the command line disable it for the whole process."""
    logger.enable("cloudless")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exclude the collected tests from garbage collection, and collect less often, to save CPU time."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000, 20, 20)
        gc.enable()
