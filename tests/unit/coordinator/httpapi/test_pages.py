"""What load balancers and monitors ask: 200 or 503, and every reason for the latter."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Awaitable
from typing import Any

import aiohttp
import pytest

from cloudless.adapters.etcd_process.supervisor import Phase
from cloudless.adapters.http.messages import HttpRequest, HttpResponse
from cloudless.adapters.http.server import HttpServer
from cloudless.coordinator.httpapi.health import PAGES, build_pages
from cloudless.core.cluster.election import ElectionRole
from cloudless.errors import Unavailable
from tests.unit.coordinator.httpapi.serving import stub


def body(*, leads: bool = False, staleness_s: float = 0.1, loaded: bool = True, etcd: Phase = Phase.RUNNING) -> Any:
    read = asyncio.Event()
    if loaded:
        read.set()
    leader = stub(record=stub(coordinator_id="c1" if leads else "c2"), term=7)
    return stub(
        settings=stub(node_id="c1"),
        leadership=stub(
            leading_term=7 if leads else 0,
            leader=lambda: leader,
            role=ElectionRole.LEADER if leads else ElectionRole.FOLLOWER,
        ),
        replica=stub(
            loaded=read,
            staleness_s=staleness_s,
            find_leader=lambda: leader,
            machine=stub(revision=12, cluster=stub(id="ours")),
        ),
        supervisor=stub(state=stub(phase=etcd)),
    )


async def none_of_etcd(bytes_max: int) -> str:
    raise Unavailable("etcd does not answer")


async def until(coming: Awaitable[HttpResponse]) -> HttpResponse:
    return await coming


def ask(path: str, now: Any, **query: str) -> tuple[int, str]:
    admin = stub(metrics=none_of_etcd)
    pages = build_pages(lambda: now, lambda: "coordinator-2 does not answer", lambda: "metrics 1\n", admin)
    assert set(pages) == set(PAGES)
    found = pages[path](query)
    answer = found if isinstance(found, HttpResponse) else asyncio.run(until(found))
    return answer.status, str(answer.text)


@pytest.mark.parametrize(
    ("path", "leader", "follower", "stale"),
    [
        ("/livez", 200, 200, 200),
        ("/readyz", 200, 200, 503),
        ("/healthz", 200, 200, 503),
        ("/leader", 200, 503, 503),
        ("/follower", 503, 200, 503),
        ("/read-only", 200, 200, 503),
        ("/metrics", 200, 200, 200),
        ("/metrics/etcd", 503, 503, 503),
    ],
)
def test_each_page_is_for_those_it_names(path: str, leader: int, follower: int, stale: int) -> None:
    found = [ask(path, now)[0] for now in (body(leads=True), body(), body(leads=True, staleness_s=60))]
    assert found == [leader, follower, stale]


@pytest.mark.parametrize("verb", ["GET", "HEAD", "OPTIONS"])
async def test_a_load_balancer_gets_the_same_status_for_every_kind_of_request(verb: str) -> None:
    async def answer_all_else(asked: HttpRequest) -> HttpResponse:
        return HttpResponse(204, "")

    pages = build_pages(body, lambda: "", lambda: "", stub(metrics=none_of_etcd))
    server = HttpServer("127.0.0.1:0", pages, answer_all_else)
    await server.start()
    try:
        async with aiohttp.ClientSession(f"http://127.0.0.1:{server.port}") as session:
            found = {path: (await session.request(verb, path)).status for path in ("/leader", "/follower")}
    finally:
        await server.stop()
    assert found == {"/leader": 503, "/follower": 200}


def test_a_coordinator_without_a_cluster_says_what_it_waits_for() -> None:
    for path in ("/readyz", "/leader", "/follower", "/read-only"):
        status, text = ask(path, None)
        assert status == 503
        assert "this coordinator is not a voter in a cluster yet: coordinator-2 does not answer" in text
    assert json.loads(ask("/healthz", None)[1])["reasons"] == [
        "this coordinator is not a voter in a cluster yet: coordinator-2 does not answer"
    ]
    assert ask("/livez", None)[0] == 200


def test_every_reason_is_reported() -> None:
    assert ask("/readyz", body(loaded=False, staleness_s=math.inf)) == (
        503,
        "not ready\nthe cluster state has not been loaded yet\n",
    )
    status, text = ask("/readyz", body(staleness_s=8.04, etcd=Phase.BACKOFF))
    assert (status, text.splitlines()) == (
        503,
        [
            "not ready",
            "this coordinator's copy of the cluster state may be stale: it was last known to be current 8.0 s ago",
            "the local etcd member is not running (backoff)",
        ],
    )
    assert ask("/leader", body())[1] == "not leader\nnot the leader: the leader is c2\n"
    assert "this coordinator is the leader" in ask("/follower", body(leads=True))[1]


def test_stale_reads_can_continue_if_requested() -> None:
    cut_off = body(staleness_s=60)
    assert ask("/read-only", cut_off, maxStalenessS="3600")[0] == 200
    assert ask("/read-only", cut_off, max_staleness_s="30")[0] == 503
    assert ask("/read-only", body(loaded=False), maxStalenessS="1e9")[0] == 503
    assert [ask("/read-only", cut_off, maxStalenessS=wrong)[0] for wrong in ("x", "-1", "nan", "inf")] == [400] * 4


def test_health_reports_all_details() -> None:
    document = json.loads(ask("/healthz", body(leads=True))[1])
    assert {name: document[name] for name in ("ready", "role", "leader", "term", "revision", "clusterId")} == {
        "ready": True, "role": "leader", "leader": "c1", "term": 7, "revision": 12, "clusterId": "ours",
    }  # fmt: skip
