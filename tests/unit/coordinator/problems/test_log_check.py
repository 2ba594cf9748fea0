"""Add the errors in the logs of failing workloads to their problems."""

from types import SimpleNamespace

import pytest

from cloudless.coordinator.problems.log_check import LogCheck
from cloudless.core.model import StartAfter
from cloudless.core.problems.workloads.logged_errors import classify_output
from cloudless.errors import AgentUnreachable
from tests.unit.core.problems.shop import NOW_MS
from tests.unit.core.problems.test_route_problems import HOST, build_site, find, report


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

    check = LogCheck(SimpleNamespace(monotonic_s=lambda: 0, wall_ms=lambda: NOW_MS), lambda: shop.view, read)
    for _ in range(2):
        check.track([problem])
        await check.check()
    assert reads == ["web", "db"]
    assert check.annotate(problem).message == f"{problem.message}; the log of shop/db mentions rejected credentials"
    check.track([])
    assert check.annotate(problem) == problem
