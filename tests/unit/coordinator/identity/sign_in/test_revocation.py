"""A revoked session leaves no token, link or stream with which its holder could continue."""

import asyncio

import pytest

from cloudless.coordinator.identity.authorizer import SESSION_STALENESS_MAX_S
from cloudless.core.identity import session_lifecycle, session_revocation
from cloudless.core.identity.sessions import list_sessions
from cloudless.errors import Unavailable

TOKEN = ("POST", "/v1/tokens", {"role": "ROLE_ADMIN"})
INVITATION = ("POST", "/v1/console/links", {"name": "root"})


@pytest.mark.parametrize("is_store_full", [False, True])
async def test_a_revocation_includes_what_the_session_and_its_descendants_created(site, is_store_full):
    ana, laptop = await site.sign_in(role="ROLE_ADMIN"), await site.sign_in(role="ROLE_ADMIN")
    phone = await site.use_link(await ana.create_link())
    bob = await site.use_link(await ana.create_link(name="bob", role="ROLE_ADMIN"))
    kept = {await client.create_token() for client in (laptop, bob, site.admin)}
    revoked = [await client.create_token() for client in (ana, phone)]
    invitation = await phone.create_link(name="root")
    site.service.cluster.memory.full = is_store_full
    await site.admin.call("DELETE", ana.session_path)
    site.service.cluster.memory.full = False
    assert await site.list_tokens() == kept
    await site.use_link(invitation, status=401)
    assert [await client.is_signed_in() for client in (ana, phone, laptop, bob)] == [False, False, True, True]
    if not is_store_full:
        (event,) = (event for event in site.view.events.values() if event.kind == "SessionRevoked")
        assert event.message.endswith(", ".join(sorted(revoked)))


async def test_a_promotion_does_not_restore_the_invitations_of_a_demoted_admin(site, monkeypatch):
    ana = await site.sign_in(role="ROLE_ADMIN")
    bob = await site.use_link(await ana.create_link(name="bob", role="ROLE_VIEWER"))
    invitation = await ana.create_link(name="root")
    kept = [await ana.create_link(), await site.admin.create_link(name="bob")]
    await site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_VIEWER"})
    with monkeypatch.context() as patch:
        patch.setattr(session_lifecycle, "LINKS_PER_CREATOR_MAX", 0)
        await site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_ADMIN"}, status=409)
    await site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_ADMIN"})
    await site.use_link(invitation, status=401)
    assert await bob.is_signed_in()
    for link in kept:
        await site.use_link(link)


async def test_a_token_survives_a_sign_out(site):
    ana = await site.sign_in(role="ROLE_ADMIN")
    token_id = await ana.create_token()
    await ana.call("POST", "/auth/sign-out")
    assert await site.list_tokens() == {token_id}


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("creation", [TOKEN, INVITATION], ids=["token", "invitation"])
async def test_a_concurrent_creation_does_not_escape_the_revocation(site, creation, order):
    ana = await site.sign_in(role="ROLE_ADMIN")
    await asyncio.gather(*[ana.send(*creation), site.admin.call("DELETE", ana.session_path)][::order])
    assert not await site.list_tokens()
    assert not list_sessions(site.view)


async def test_the_limits_for_tokens_and_links_cover_all_sessions_of_a_user(site, monkeypatch):
    monkeypatch.setattr(session_revocation, "TOKEN_REVOCATIONS_MAX", 1)
    monkeypatch.setattr(session_lifecycle, "LINKS_PER_CREATOR_MAX", 1)
    ana = await site.sign_in(role="ROLE_ADMIN")
    phone = await site.use_link(await ana.create_link())
    for creation in (TOKEN, INVITATION):
        responses = [await client.send(*creation) for client in (ana, phone, site.admin, site.admin)]
        assert [response.status for response in responses] == [200, 409, 200, 200]


async def test_a_coordinator_without_a_quorum_closes_the_streams_of_sessions(site):
    ana = await site.sign_in()
    check = ana.open_stream("TaskService/ExecTask")
    site.staleness_s = SESSION_STALENESS_MAX_S + 1
    with pytest.raises(Unavailable, match="quorum"):
        check()
    await ana.call("GET", "/v1/whoami", status=503)
    assert await site.admin.is_signed_in()
    site.staleness_s = 0
    assert await ana.is_signed_in()


@pytest.mark.parametrize("order", [1, -1])
async def test_concurrent_requests_do_not_remove_the_last_two_admins_with_certificates(site, order):
    ana = await site.sign_in(role="ROLE_ADMIN")
    await site.enroll("bob", "ROLE_ADMIN")
    demotion = ana.send("PUT", "/v1/console/users/root", {"role": "ROLE_VIEWER"})
    revocation = ana.send("POST", "/v1/identities/person/bob/revoke", {})
    responses = await asyncio.gather(*[demotion, revocation][::order])
    assert [response.status for response in responses].count(200) == 1
