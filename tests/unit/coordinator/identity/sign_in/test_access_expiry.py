"""A user's sessions and streams end with the access, and only a new duration extends it."""

import pytest

from cloudless.core.identity.sessions import find_user
from cloudless.errors import Unauthenticated

ANA = "/v1/console/users/ana"
VIEWER = {"role": "ROLE_VIEWER", "namespaces": ["shop"]}


async def test_a_session_and_its_streams_end_with_the_access(site):
    ana = await site.sign_in(accessS=600)
    check_stream = ana.open_stream("TaskService/ExecTask")
    site.advance(590)
    assert await ana.is_signed_in()
    check_stream()
    site.advance(10)
    assert not await ana.is_signed_in()
    with pytest.raises(Unauthenticated):
        check_stream()
    await site.admin.call("POST", "/v1/console/links", {"name": "ana"}, status=403)


async def test_a_role_change_keeps_the_end_unless_it_has_a_duration(site):
    await site.sign_in(accessS=600)
    ends_at_ms = find_user(site.view, "ana").access_ends_at_ms
    await site.admin.call("PUT", ANA, VIEWER)
    assert find_user(site.view, "ana").access_ends_at_ms == ends_at_ms
    site.advance(600)
    await site.admin.call("PUT", ANA, VIEWER, status=403)
    await site.admin.call("PUT", ANA, {**VIEWER, "accessS": 600})
    assert await (await site.use_link(await site.admin.create_link(name="ana"))).is_signed_in()
    await site.admin.call("PUT", ANA, {**VIEWER, "accessS": 0})
    assert find_user(site.view, "ana").access_ends_at_ms == 0


@pytest.mark.parametrize(
    "fields",
    [{"role": "ROLE_ADMIN", "accessS": 60}, {"accessS": 60}, {**VIEWER, "accessS": -1}, {**VIEWER, "accessS": 1 << 60}],
)
async def test_an_invalid_duration_changes_nothing(site, fields):
    await site.sign_in()
    before = find_user(site.view, "ana")
    await site.admin.call("PUT", ANA, fields, status=400)
    assert find_user(site.view, "ana") == before


async def test_an_admin_has_no_end(site):
    await site.sign_in(accessS=600)
    await site.admin.call("PUT", ANA, {"role": "ROLE_ADMIN"})
    assert find_user(site.view, "ana").access_ends_at_ms == 0


async def test_an_extension_does_not_revive_the_sessions_of_expired_access(site):
    ana = await site.sign_in(accessS=600)
    await site.admin.call("PUT", ANA, {**VIEWER, "accessS": 900})
    assert await ana.is_signed_in()
    site.advance(900)
    await site.admin.call("PUT", ANA, {**VIEWER, "accessS": 600})
    assert not await ana.is_signed_in()


@pytest.mark.parametrize(
    ("grant", "is_usable"),
    [(VIEWER, False), ({"role": "ROLE_OPERATOR", "accessS": 600}, False), ({"role": "ROLE_OPERATOR"}, True)],
)
async def test_a_role_change_revokes_an_invitation_with_other_permissions(site, grant, is_usable):
    await site.sign_in()
    await site.admin.call("POST", "/v1/tokens", {"role": "ROLE_OPERATOR", "names": ["ana"]})
    await site.admin.call("POST", "/v1/tokens", {"role": "ROLE_OPERATOR", "names": ["bob"]})
    await site.admin.call("PUT", ANA, grant)
    usable = {entry.record.names: not entry.record.revoked_at_ms for entry in site.view.tokens.values()}
    assert (usable["ana",], usable["bob",]) == (is_usable, True)


async def test_a_new_user_cannot_accept_an_earlier_invitation_with_other_permissions(site):
    token = await site.admin.call("POST", "/v1/tokens", {"role": "ROLE_OPERATOR", "names": ["ana"]})
    await site.sign_in(accessS=600)
    assert site.view.tokens[token["id"]].record.revoked_at_ms


async def test_a_token_for_several_users_does_not_remove_the_end_of_one(site):
    await site.sign_in(accessS=600)
    await site.admin.call("POST", "/v1/tokens", {**VIEWER, "names": ["ana", "bob"]}, status=400)
