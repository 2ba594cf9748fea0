"""One-time links and sessions grant no more access, and no longer access, than their creator has."""

import asyncio
from unittest.mock import Mock

import pytest

from cloudless.adapters.pki.csr import build_csr, new_key
from cloudless.core.identity.session_lifecycle import LINK_SESSION_TTL_S, LINK_TTL_DEFAULT_S, SESSIONS_PER_USER_MAX
from cloudless.core.identity.sessions import list_sessions
from cloudless.errors import Denied, NoSpace, Unauthenticated, Unavailable
from cloudless.offline.member_rebuild import invalidate_outdated_records
from cloudless.rpc.v1.workload_pb2 import ListWorkloadsRequest
from tests.unit.coordinator.identity.sign_in.published_api import Client

LINKS = "/v1/console/links"
EXEC = "TaskService/ExecTask"


async def test_a_link_survives_a_preview_and_signs_in_one_browser(site):
    token = await site.admin.create_link(name="ana", role="ROLE_OPERATOR", namespaces=["shop"])
    assert await Client(site).call("POST", "/auth/link/preview", {"token": token}) == {"user": "ana"}
    browsers = [Client(site) for _ in range(3)]
    responses = await asyncio.gather(*(browser.send("POST", "/auth/link", {"token": token}) for browser in browsers))
    assert sorted(response.status for response in responses) == [200, 401, 401]
    (cookie,) = (response.headers["Set-Cookie"] for response in responses if response.status == 200)
    assert cookie.startswith("__Host-")
    assert cookie.endswith("; Path=/; Secure; HttpOnly; SameSite=Strict")
    (ana,) = (browser for browser in browsers if browser.cookies)
    identity = await ana.call("GET", "/v1/whoami")
    assert (identity["name"], identity["role"], identity["namespaces"]) == ("ana", "ROLE_OPERATOR", ["shop"])
    await ana.create_link()
    kinds = {event.kind for event in site.view.events.values() if event.actor == "person/ana"}
    assert kinds == {"SignedIn", "SignInLinkCreated"}
    assert not any(site.has_stored(secret.partition(".")[2]) for secret in (token, ana.token))


async def test_links_and_cookies_are_not_interchangeable(site):
    ana = await site.sign_in()
    await site.use_link(ana.token, status=401)
    for token in (await ana.create_link(), ana.token[:-1], ana.token.partition(".")[0]):
        ana.cookies = dict.fromkeys(ana.cookies, token)
        assert not await ana.is_signed_in()


async def test_a_retry_gets_the_same_result_but_another_caller_does_not(site):
    key = {"idempotency-key": "once"}
    (url,) = {(await site.admin.call("POST", LINKS, {}, key))["url"] for _ in range(2)}
    assert (await (await site.sign_in()).send("POST", LINKS, {}, key)).status in (400, 409)
    first, retry, body = Client(site), Client(site), {"token": url.partition("#token=")[2]}
    for browser in (first, retry):
        await browser.call("POST", "/auth/link", body, key)
    assert first.token == retry.token
    await Client(site).call("POST", "/auth/link", body, {"idempotency-key": "other"}, status=401)


async def test_a_user_cannot_gain_permissions_or_a_certificate(site):
    ana, bob = await site.sign_in(namespaces=["shop"]), await site.sign_in("bob")
    for fields in ({"name": "root"}, {"role": "ROLE_OPERATOR"}, {"name": "new", "role": "ROLE_VIEWER"}):
        await ana.call("POST", LINKS, fields, status=403)
    await ana.call("PUT", "/v1/console/users/ana", {"role": "ROLE_ADMIN"}, status=403)
    await ana.call("POST", "/v1/renew", {"csrPem": build_csr(new_key())}, status=403)
    await ana.call("GET", "/v1/workloads?namespace=other", status=403)
    await ana.call("DELETE", bob.session_path, status=404)
    assert [session["user"] for session in (await ana.call("GET", "/v1/console/sessions"))["sessions"]] == ["ana"]


async def test_a_ci_credential_is_not_the_user_with_the_same_name(site):
    csr = {"csrPem": build_csr(new_key())}
    await site.admin.call("POST", "/v1/ci-credentials", {"name": "root", "namespaces": ["shop"], **csr})
    issued = (await site.admin.call("POST", "/v1/ci-credentials/root/certificates", csr))["issued"]
    runner = Client(site, issued["chainPem"].encode())
    await site.admin.create_link()
    await runner.call("POST", LINKS, {}, status=403)
    assert not (await runner.call("GET", "/v1/console/sessions")).get("sessions")


@pytest.mark.parametrize("cause", ["revocation", "sign-out", "expiry", "removal", "publication", "restore"])
async def test_a_session_ends_with_its_streams_and_the_sessions_that_it_created(site, cause):
    ana = await site.sign_in()
    site.advance(LINK_SESSION_TTL_S // 2)
    phone, unused = await site.use_link(await ana.create_link()), await ana.create_link()
    check, cookies = ana.open_stream(EXEC), dict(ana.cookies)
    check()
    match cause:
        case "revocation":
            await site.admin.call("DELETE", ana.session_path)
        case "sign-out":
            await ana.call("POST", "/auth/sign-out")
            ana.cookies = cookies
        case "expiry":
            site.advance(LINK_SESSION_TTL_S // 2)
        case "removal":
            await site.admin.call("POST", "/v1/identities/person/ana/revoke", {})
            await site.sign_in()
        case "publication":
            await site.publish(2)
        case "restore":
            await invalidate_outdated_records(site.service.cluster.memory)
    await site.use_link(unused, status=401)
    assert not await ana.is_signed_in()
    assert not await phone.is_signed_in()
    with pytest.raises(Unauthenticated):
        check()


@pytest.mark.parametrize(("cause", "status"), [("sign-out", 200), ("revocation", 401), ("demotion", 401)])
async def test_an_invitation_depends_on_its_creator(site, cause, status):
    ana = await site.sign_in(role="ROLE_ADMIN")
    site.advance(LINK_SESSION_TTL_S // 2)
    invitation = await ana.create_link(name="bob", role="ROLE_ADMIN")
    token = await ana.call("POST", "/v1/tokens", {"role": "ROLE_ADMIN"})
    match cause:
        case "sign-out":
            await ana.call("POST", "/auth/sign-out")
        case "revocation":
            await site.admin.call("DELETE", ana.session_path)
        case "demotion":
            await site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_VIEWER"})
            assert site.view.tokens[token["id"]].record.revoked_at_ms
    bob = await site.use_link(invitation, status=status)
    site.advance(LINK_SESSION_TTL_S // 2)
    assert not await bob.is_signed_in()


async def test_reduced_permissions_close_open_streams(site):
    ana = await site.sign_in()
    terminal = ana.open_stream(EXEC)
    unredacted, unfiltered = (ana.open_stream("WorkloadService/ListWorkloads") for _ in range(2))
    await site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_VIEWER"})
    with pytest.raises(Denied):
        terminal()
    with pytest.raises(Unavailable):
        unredacted()
    await site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_OPERATOR", "namespaces": ["shop"]})
    with pytest.raises(Unavailable):
        unfiltered(ListWorkloadsRequest(namespace="shop"))


async def test_reusing_a_name_does_not_revive_a_revoked_certificate(site):
    previous = await site.enroll("ana", "ROLE_VIEWER")
    await site.admin.call("POST", "/v1/identities/person/ana/revoke", {})
    await site.sign_in(role="ROLE_ADMIN")
    assert not await previous.is_signed_in()


async def test_the_last_admin_with_a_certificate_is_kept(site):
    ana = await site.sign_in(role="ROLE_ADMIN")
    await ana.call("POST", "/v1/identities/person/root/revoke", {}, status=403)
    await ana.call("PUT", "/v1/console/users/root", {"role": "ROLE_VIEWER"}, status=409)
    await ana.call("POST", LINKS, {"name": "root", "role": "ROLE_VIEWER"}, status=409)
    await site.admin.call("POST", "/v1/identities/person/ana/revoke", {})


async def test_a_role_change_detects_a_concurrent_edit(site):
    await site.sign_in()
    revision = {"if-match": f'"{site.view.identities["person", "ana"].mod_revision}"'}
    await site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_VIEWER"}, revision)
    await site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_ADMIN"}, revision, status=409)


async def test_links_are_bounded_and_expired_links_are_deleted(site):
    links = [await site.admin.create_link() for _ in range(SESSIONS_PER_USER_MAX + 2)]
    assert len(list_sessions(site.view)) == SESSIONS_PER_USER_MAX
    site.advance(LINK_TTL_DEFAULT_S)
    await site.use_link(links[-1], status=401)
    await site.sign_in()
    assert len(list_sessions(site.view)) == 1


async def test_invalid_requests_store_nothing(site):
    invalid = [{"name": "A/b"}, {"role": "ROLE_AGENT"}, {"role": "ROLE_ADMIN", "namespaces": ["a"]}, {"ttlS": -1}]
    for fields in invalid:
        await site.admin.call("POST", LINKS, fields, status=400)
    assert not list_sessions(site.view)


async def test_an_invitation_for_a_new_user_never_signs_in_as_an_existing_user(site):
    invitation = {"name": "ana", "role": "ROLE_VIEWER", "ifAbsent": True}
    for _ in range(2):
        await site.admin.call("POST", LINKS, invitation, {"idempotency-key": "once"})
    await site.admin.call("POST", LINKS, invitation, status=409)


async def test_a_viewer_cannot_fill_the_reserved_space_with_links(site, monkeypatch):
    viewer = await site.sign_in(role="ROLE_VIEWER")
    monkeypatch.setattr(site.service.access, "_require_space", Mock(side_effect=NoSpace("the store is almost full")))
    assert "almost full" in (await viewer.send("POST", LINKS, {})).text
    await site.sign_in("bob")
