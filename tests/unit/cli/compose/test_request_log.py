"""How `logs --requests` pages through the request log, prints it, and explains an incomplete result."""

import json

import pytest

from cloudless.client.operations.network import request_log
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1.network_pb2 import ListRoutesResponse
from cloudless.rpc.v1.request_log_pb2 import ListRequestsResponse, RequestLine
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked, hold, service
from tests.unit.cli.log_history_fixtures import berlin  # noqa: F401

pytestmark = pytest.mark.usefixtures("berlin")
ID = "3f2a9c1e-7b4d-4e6a-9c1f-2d8e5b7a0c43"
UNREACHABLE = {"kind": "unreachable", "node_id": "n2", "message": "the proxy on n2 did not respond"}


def build_line(**fields):
    defaults = {"time_ms": 1_767_225_600_000, "id": ID, "namespace": "shop", "workload": "web", "route": "shop.test"}
    return RequestLine(**defaults | {"method": "GET", "path": "/", "status": 200, "duration_ms": 12.4} | fields)


def serve(coordinator, lines, omissions=()):
    def list_page(request):
        direction, _, position = (request.cursor or (f"<:{len(lines)}" if request.tail else ">:0")).partition(":")
        start, end = int(position), min(len(lines), int(position) + request.limit)
        if direction == "<":
            start, end = max(0, int(position) - request.limit), int(position)
        page = ListRequestsResponse(requests=lines[start:end], omissions=omissions, next_cursor=f">:{end}")
        page.has_more, page.older_cursor = end < len(lines), f"<:{start}" if start and direction == "<" else ""
        return page

    hold(coordinator, service("web"), service("api"))
    coordinator.answer(rpc_catalog.LIST_REQUESTS, list_page)


def read(coordinator, *words):
    return run(coordinator, "compose", "-p", "shop", "logs", "--requests", *words)


def test_each_request_is_one_aligned_line_in_local_time(coordinator):
    failed = build_line(workload="api", method="POST", status=503, duration_ms=30_100, held_ms=30_000, cause="no-task")
    serve(coordinator, [build_line(task_id="web-kx77eg2a", path="/cart"), failed])
    assert read(coordinator).stdout.splitlines() == [
        "TIME (CET)       ID        STATUS  DURATION   HELD  SERVICE  TASK          CAUSE    METHOD   PATH",
        "Jan 01 01:00:00  3f2a9c1e  200         12ms      -  web      web-kx77eg2a  -        GET      /cart",
        "Jan 01 01:00:00  3f2a9c1e  503          30s    30s  api      -             no-task  POST     /",
    ]


def test_routes_and_addresses_are_shown_where_they_exist(coordinator):
    serve(coordinator, [build_line(), build_line(route="admin.test", client="192.0.2.7")])
    assert read(coordinator).stdout.splitlines()[2].split()[-4:] == ["192.0.2.7", "admin.test", "GET", "/"]


def test_a_path_stays_text(coordinator):
    path = "/a\n\x1b[31mb\x1b[0m\u202e\u200f\x9b"
    serve(coordinator, [build_line(path=path)])
    assert read(coordinator).stdout.endswith(r"/a\u000a\u001b[31mb\u001b[0m\u202e\u200f\u009b" + "\n")
    result = read(coordinator, "-o", "json")
    assert (json.loads(result.stdout)["path"], result.stdout.isascii(), result.stderr) == (path, True, "")


@pytest.mark.parametrize(("words", "count"), [((), 100), (("--tail", "130"), 130), (("--tail", "all"), 150)])
def test_the_newest_requests_are_read_across_pages(coordinator, monkeypatch, words, count):
    monkeypatch.setattr(request_log, "PAGE_SIZE_MAX", 40)
    serve(coordinator, [build_line(id=str(number)) for number in range(150)])
    result = read(coordinator, "-o", "name", *words)
    assert result.stdout.split() == [str(number) for number in range(150 - count, 150)]
    assert ("only the newest 100" in result.stderr) == (not words)


def test_following_continues_at_the_cursor_until_the_range_has_ended(coordinator, monkeypatch):
    lines = [build_line(id="old")]

    def wait(seconds):
        lines.append(build_line(id="new"))
        monkeypatch.setattr(request_log, "DELIVERY_S", -60)

    serve(coordinator, lines)
    monkeypatch.setattr(request_log, "DELIVERY_S", 3600)
    monkeypatch.setattr(request_log.cancellation, "sleep", wait)
    assert read(coordinator, "-f", "--tail", "0", "--until", "0s", "-o", "name").stdout == "new\n"


def test_the_filters_are_sent(coordinator):
    serve(coordinator, [build_line()])
    read(coordinator, "web", "--status", "404,5XX", "--status", "429", "--slower-than", "1.5s")
    (request,) = asked(coordinator, rpc_catalog.LIST_REQUESTS)
    assert (request.workloads, request.statuses, request.slower_than_ms) == (["web"], ["404", "5xx", "429"], 1500)


def test_an_id_is_found_without_a_project_although_another_proxy_is_down(coordinator):
    serve(coordinator, [build_line()], [UNREACHABLE])
    result = run(coordinator, "logs", "--id", ID.upper())
    (request,) = asked(coordinator, rpc_catalog.LIST_REQUESTS)
    assert (request.all_namespaces, request.id, request.since_ms) == (True, ID, 0)
    assert (result.exit_code, "shop/web" in result.stdout, result.stderr) == (0, True, "")


@pytest.mark.parametrize(("omissions", "exit_code"), [([], 4), ([UNREACHABLE], 3)])
def test_an_id_counts_as_missing_only_if_all_proxies_responded(coordinator, omissions, exit_code):
    serve(coordinator, [], omissions)
    assert run(coordinator, "logs", "--id", ID).exit_code == exit_code


def test_a_partial_result_is_printed_with_one_warning_and_fails(coordinator, monkeypatch):
    monkeypatch.setattr(request_log, "PAGE_SIZE_MAX", 1)
    serve(coordinator, [build_line()] * 2, [UNREACHABLE])
    result = read(coordinator)
    assert (len(result.stdout.splitlines()), result.exit_code) == (3, 3)
    assert result.stderr.count("warning: the proxy on n2 did not respond\n") == 1


@pytest.mark.parametrize(("name", "reason"), [("web", "try fewer filters"), ("api", "it has no HTTP route")])
def test_an_empty_result_is_explained(coordinator, name, reason):
    serve(coordinator, [])
    coordinator.answer(rpc_catalog.LIST_ROUTES, ListRoutesResponse(routes=[{"workload": "web"}]))
    result = run(coordinator, "workload", "logs", f"shop/{name}", "--requests", "--status", "500")
    assert (result.exit_code, result.stdout, reason in result.stderr) == (0, "", True)


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        (["--status", "500"], "add --requests"),
        (["--slower-than", "1s"], "add --requests"),
        (["--requests", "--previous"], "--previous applies to the output of tasks"),
        (["--requests", "--status", "50"], "is not a status"),
        (["--requests", "--status", "600"], "from 100 to 599"),
        (["--requests", "--status", "6xx"], "from 100 to 599"),
        (["--requests", "--slower-than", "500"], "with a unit"),
        (["--id", "3f2a"], "at least its first 8"),
        (["--id", ""], "is not a request ID"),
    ],
)
def test_meaningless_options_are_rejected(coordinator, words, problem):
    result = run(coordinator, "logs", *words)
    assert (result.exit_code, problem in result.stderr) == (2, True)


def test_separate_gaps_with_the_same_reason_are_each_reported_once(coordinator):
    starts_ms = {"morning": 36_000_000, "morning, continued": 36_010_000, "afternoon": 50_700_000}
    gaps = [{"kind": "gap", "reason": "rate", "first_ms": ms, "message": name} for name, ms in starts_ms.items()]
    serve(coordinator, [build_line()], gaps)
    assert read(coordinator).stderr == "warning: morning\nwarning: afternoon\n"


@pytest.mark.parametrize(("response_ms", "cells"), [(12, ["9.9s", "-", "12ms"]), (9890, ["9.9s", "-", "web-a"])])
def test_the_response_time_is_shown_if_the_task_did_not_cause_the_duration(coordinator, response_ms, cells):
    serve(coordinator, [build_line(duration_ms=9900, response_ms=response_ms, task_id="web-a")])
    assert read(coordinator).stdout.splitlines()[1].split()[5:8] == cells


def test_the_range_does_not_announce_utc_for_requests(coordinator):
    serve(coordinator, [build_line()])
    assert read(coordinator, "-t", "--since", "2026-01-01 01:00").stderr.count("UTC") == 0
