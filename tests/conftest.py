"""Settings shared by all tests; asyncio mode, time-outs and markers are in setup.cfg.

In CI hypothesis draws the same examples every time, so that a red build stays red until something changes;
on a developer's machine it keeps exploring.
"""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Generator

import pytest
from hypothesis import HealthCheck, settings

# A developer who has signed in somewhere runs the same tests as one who has not.
os.environ["CLOUDLESS_CONFIG"] = "/nonexistent/cloudless"
# A shell's background job ignores Ctrl-C, and so would every program that a test sends it to.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

pytest_plugins = [
    "tests.caddy_binary",
    "tests.control_groups",
    "tests.docker_engine",
    "tests.faults.rig.plugin",
    "tests.integration.etcd_fixture",
]

settings.register_profile("developer", deadline=None)
settings.register_profile("ci", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("ci" if os.environ.get("CI") else "developer")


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
