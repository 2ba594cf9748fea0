"""What the ACME client makes of answers that real authorities give and those of `test_acme.py` do not."""

import time

import pytest
from aiohttp import web

from cloudless.adapters.acme import client, session
from cloudless.adapters.acme.models import Account, AcmeFailed, Order, OrderStatus
from cloudless.adapters.acme.session import AcmeSession
from cloudless.adapters.pki.server_certificates import build_signing_request, new_key_pem
from tests.processes.acme_fixtures import answering, failure_at

pytestmark = pytest.mark.integration

LIMITED = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "Service busy; retry later."}


def scripted(orders, retry_after, intercept=lambda path: None):
    """An authority whose order has one status after the other. Only a new order and the account have a Location."""

    def respond(request):
        if (response := intercept(request.path)) is not None:
            return response
        at, headers = f"http://{request.host}", {"Replay-Nonce": "bm9uY2U"}
        body = {"newNonce": f"{at}/nonce", "newAccount": f"{at}/account", "newOrder": f"{at}/new"}
        if request.path in ("/new", "/order", "/finalize"):
            body = {"status": orders.pop(0), "finalize": f"{at}/finalize", "certificate": f"{at}/chain"}
            body["authorizations"] = [f"{at}/authorization"]
            headers["Retry-After"] = retry_after
        if request.path in ("/new", "/account"):
            headers["Location"] = f"{at}/order" if request.path == "/new" else f"{at}/account"
        if request.path == "/authorization":
            body = {"status": "valid"}
        return web.json_response("chain" if request.path == "/chain" else body, headers=headers)

    return answering(respond)


async def opened(port) -> tuple[AcmeSession, Order]:
    talk = AcmeSession(Account(f"http://127.0.0.1:{port}/", new_key_pem()))
    await talk.sign_in()
    return talk, await talk.open_order("app.test", "")


async def test_the_pause_that_a_pending_order_asks_for_is_kept():
    async with scripted(["pending"], "7") as port:
        _, order = await opened(port)
    assert (order.status, order.token, order.pause_s) == (OrderStatus.PENDING, "", 7)


async def test_an_order_that_is_processing_is_looked_at_again_however_long_a_pause_it_asks_for(monkeypatch):
    monkeypatch.setattr(session, "RETRY_AFTER_MAX_S", 0.0)
    async with scripted(["ready", "ready", "processing", "processing", "valid"], "86400") as port:
        talk, order = await opened(port)
        assert await talk.finish_order(order, build_signing_request("app.test", new_key_pem())) == b'"chain"'


async def test_an_authority_that_sheds_load_is_away_and_sets_no_limit():
    async with answering(lambda _: web.json_response(LIMITED, status=503)) as port:
        failure = await failure_at(f"http://127.0.0.1:{port}/")
    assert (failure.refused, failure.retry_after_ms) == (False, 0)


async def test_a_date_to_retry_at_is_read_by_the_clock_of_the_authority():
    headers = {"Date": "Wed, 01 Jan 2020 00:00:00 GMT", "Retry-After": "Wed, 01 Jan 2020 05:00:00 GMT"}
    began_s = int(time.time())
    async with answering(lambda _: web.json_response(LIMITED, status=429, headers=headers)) as port:
        failure = await failure_at(f"http://127.0.0.1:{port}/")
    assert began_s <= failure.retry_after_ms / 1000 - 5 * 3600 <= time.time()


def not_found(path):
    status, code = (400, "accountDoesNotExist") if path == "/new" else (404, "malformed")
    problem = {"type": f"urn:ietf:params:acme:error:{code}", "detail": "not found"}
    return web.json_response(problem, status=status, headers={"Replay-Nonce": "bm9uY2U"})


async def test_objects_that_a_replica_does_not_have_yet_are_requested_again(monkeypatch):
    monkeypatch.setattr(client, "REPLICA_DELAYS_S", (0.0,))
    lagging, paths = {"/new", "/authorization", "/order", "/finalize", "/chain"}, []

    def intercept(path):
        paths.append(path)
        return not_found(path) if path in lagging and paths.count(path) == 1 else None

    async with scripted(["pending", "ready", "processing", "valid"], "0", intercept) as port:
        talk, order = await opened(port)
        assert await talk.finish_order(order, build_signing_request("app.test", new_key_pem())) == b'"chain"'
    assert [paths.count(path) for path in ("/new", "/authorization", "/finalize", "/chain")] == [2, 2, 2, 2]


@pytest.mark.parametrize("respond", [not_found, lambda path: web.Response(status=404)])
async def test_an_order_whose_certificate_stays_missing_can_be_resumed(monkeypatch, respond):
    monkeypatch.setattr(client, "REPLICA_DELAYS_S", (0.0,))
    async with scripted(["valid"] * 3, "0", lambda path: respond(path) if path == "/chain" else None) as port:
        talk, order = await opened(port)
        with pytest.raises(AcmeFailed, match="cannot find the account or the order") as raised:
            await talk.finish_order(order, build_signing_request("app.test", new_key_pem()))
    assert not raised.value.failure.refused
