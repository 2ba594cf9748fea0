"""Add the errors in the logs of failing workloads to their problems."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.coordinator.monitoring.problems.cause_check import CauseCheck
from cloudless.core.model import Limits, StartAfter
from cloudless.core.monitoring.problems.workloads.logged_errors import classify_output
from cloudless.errors import AgentUnreachable
from cloudless.rpc.v1.usage_pb2 import NodeUsage
from tests.unit.core.monitoring.problems.route_problems_fixtures import HOST, build_site, find, report
from tests.unit.core.monitoring.problems.shop import NOW_MS

CLOCK = SimpleNamespace(monotonic_s=lambda: 0, wall_ms=lambda: NOW_MS)


@pytest.mark.parametrize(
    ("output", "error"),
    [
        ('FATAL:  password authentication failed for user "shop"', "rejected credentials"),
        ("FATAL:  sorry, too many clients already", "too many connections"),
        ("Connection refused\nOSError: [Errno 28] No space left on device", "a full disk"),
        ('ERROR:  relation "orders" does not exist', "a missing database, table or column"),
        ("FileNotFoundError: [Errno 2] No such file or directory", "a missing file or module"),
        ("OutOfMemoryError: command not allowed when used memory", "a Redis server that has reached maxmemory"),
        ("json.decoder.JSONDecodeError: Expecting value", "a syntax error in its code or configuration"),
        ("nextval: reached maximum value of sequence", "an exhausted sequence or integer column"),
        ("A server is already running. Check /app/tmp/pids/server.pid.", "a leftover PID or lock file"),
        ("KeyError: 'a'\njinja2.exceptions.UndefinedError: 'password'", "the exception UndefinedError"),
        ("BrokenPipeError: [Errno 32] Broken pipe", ""),
        ('"GET / HTTP/1.1" 500 -', ""),
    ],
)
def test_output_is_classified(output, error):
    assert classify_output(output) == error


async def test_a_problem_names_the_error_of_a_dependency_without_quoting_the_log():
    shop, reads = build_site(after=(StartAfter(workload="db"),)), []
    report(shop, "h2", "application-error", route=HOST, status=500)
    problem = find(shop)

    async def read(task, since_s, previous):
        reads.append(task.desired.workload)
        if task.desired.workload == "web":
            raise AgentUnreachable("the node does not respond")
        return "authentication failed with the password hunter2"

    check = CauseCheck(CLOCK, lambda: shop.view, read, None)
    for _ in range(2):
        check.track([problem])
        await check.check()
    assert reads == ["web", "db"]
    assert check.annotate(problem).message == f"{problem.message}; the log of shop/db mentions rejected credentials"
    check.track([])
    assert check.annotate(problem) == problem


@pytest.mark.parametrize(
    ("usage", "note"),
    [
        ({"cpu_millicores": 490}, "; shop/web has reached its CPU limit of 0.5"),
        ({"memory_bytes": 63 << 20}, "; shop/web is near its memory limit of 64 MB"),
        ({"cpu_millicores": 200, "memory_bytes": -1}, ""),
    ],
)
async def test_a_timeout_names_an_exhausted_limit(usage, note):
    shop = build_site(limits=Limits(cpu_millicores=500, memory_mb=64))
    report(shop, "h2", "timeout", route=HOST)
    problem, nodes = find(shop), {"h3": NodeUsage(tasks=[{"task_id": shop.task("web").id, "usage": usage}])}
    check = CauseCheck(CLOCK, lambda: shop.view, AsyncMock(return_value=""), AsyncMock(return_value=nodes))
    check.track([problem])
    await check.check()
    assert check.annotate(problem).message == problem.message + note
