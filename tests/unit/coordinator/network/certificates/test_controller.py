"""The leader gets and renews certificates, whatever fails meanwhile. Real authorities: `processes/test_acme.py`."""

import asyncio

import pytest

from cloudless.adapters.acme.models import AcmeFailed
from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.coordinator.identity.secret_encryption import plan_secret_reencryption
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.identity.key_rotation import keys_in_use
from cloudless.core.model import PreviewSettings, RouteTls
from cloudless.core.network.certificates.certificate_catalog import find_issued
from cloudless.core.network.certificates.issuance import DAY_MS, HOUR_MS, MINUTE_MS
from cloudless.core.network.certificates.tls_hosts import LETS_ENCRYPT_STAGING
from cloudless.errors import Conflict
from cloudless.ports import Put, Txn
from tests.harness.faulty_store import Fault, always, script
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.network.certificates.authority import Authority
from tests.unit.coordinator.network.certificates.rig import later, rigged

PUBLIC = "shop.cloudless-users.org"


@virtually
async def test_it_is_renewed_at_two_thirds_and_the_old_one_is_served_until_then(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        await rig.route("app.test")
        await later(rig)
        first = await rig.served()
        await later(rig, 59 * DAY_MS)
        assert (rig.state(), authority.validations) == ("VALID", 1)
        authority.error = AcmeFailed("port 80 is shut", refused=True)
        await later(rig, 2 * DAY_MS)
        assert (rig.state(), rig.status().usable, rig.status().problem) == ("FAILING", True, "port 80 is shut")
        assert await rig.served() == first
        await later(rig, 30 * DAY_MS)
        assert rig.state() == "EXPIRED"
        authority.error = None
        await later(rig, HOUR_MS)
        assert rig.state() == "VALID"
        assert (await rig.served())["app.test"].key != first["app.test"].key
        assert not (await rig.builder().build(rig.view)).challenges
        assert {event.kind for event in rig.view.events.values()} == {"CertificateIssued", "CertificateFailed"}


@virtually
async def test_neither_new_leaders_nor_people_get_past_five_failed_validations_an_hour(tmp_path):
    async with rigged(tmp_path) as rig:
        authority = Authority(rig)
        authority.error = AcmeFailed("no", refused=True)
        await rig.route("app.test")
        for _ in range(50):
            async with rig.leading(authority):
                await asyncio.sleep(1)
            rig.clock.ahead_ms += MINUTE_MS
        assert authority.validations == 4
        async with rig.leading(authority):
            await rig.call("RenewCertificate", host="APP.test")
            await later(rig)
            with pytest.raises(Conflict, match=r"cannot request another certificate .* rate limits"):
                await rig.call("RenewCertificate", host="app.test")
        assert authority.validations == 5
        assert len(set(authority.accounts)) == 1


@virtually
async def test_an_authority_is_left_alone_for_as_long_as_it_asks(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        until_ms = rig.clock.wall_ms() + 2 * DAY_MS
        authority.error = AcmeFailed("too many", retry_after_ms=until_ms)
        await rig.route("app.test")
        await later(rig)
        await later(rig, DAY_MS)
        assert (len(authority.accounts), rig.status().next_try_ms) == (1, until_ms)


@virtually
async def test_staging_is_replaced_by_production_which_issues_five_a_week(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        await rig.use(LETS_ENCRYPT_STAGING)
        await rig.route(PUBLIC)
        await later(rig)
        await rig.use("")
        for _ in range(4):
            await later(rig)
            await rig.call("RenewCertificate", host=PUBLIC)
        await later(rig)
        with pytest.raises(Conflict, match=r"cannot request another certificate .* rate limits"):
            await rig.call("RenewCertificate", host=PUBLIC)
        assert (len(authority.signed), len({one.key_pem for one in authority.accounts})) == (6, 2)


@pytest.mark.parametrize("fault", [Fault(refused=True), Fault(request_lost=True), Fault(answer_lost=True)])
@virtually
async def test_what_was_issued_is_not_lost_to_a_store_that_fails(tmp_path, fault):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        authority.on_signed = lambda: setattr(rig.cluster.store, "choose", always(fault))
        await rig.route("app.test")
        await asyncio.sleep(60)
        rig.cluster.store.choose = script()
        await asyncio.sleep(90)
        assert [(await rig.served())["app.test"].chain] == list(authority.signed.values())


@virtually
async def test_a_stuck_host_holds_up_no_other_and_the_next_leader_finishes_its_order(tmp_path):
    async with rigged(tmp_path) as rig:
        authority = Authority(rig)
        authority.stuck.add("app.test")
        await rig.route("app.test", *(f"h{n}.test" for n in range(20)))
        async with rig.leading(authority):
            await later(rig)
        assert (len(await rig.served()), rig.state()) == (20, "PENDING")
        new = await reseal(rig)
        assert find_issued(rig.view, "app.test").next_key.sealed_with == new.name
        authority.stuck.clear()
        async with rig.leading(authority):
            await asyncio.sleep(1)
        assert len(await rig.served()) == len(authority.hosts) == 21


async def reseal(rig):
    await rig.service.issuer.add_key(key := ClusterKey.new())
    while change := plan_secret_reencryption(rig.view, rig.service.issuer, key):
        await commit_changes(rig.cluster.committer, rig.cluster.replica, [change])
    assert key.name in keys_in_use(rig.view)
    return key


@virtually
async def test_keys_of_a_cluster_without_tls_are_sealed_once_it_has_a_key(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(Authority(rig), sealing=False):
        await rig.route("app.localhost")
        await later(rig)
        first = await rig.served()
        assert "" in keys_in_use(rig.view)
        await reseal(rig)
        assert "" not in keys_in_use(rig.view)
        assert await rig.served() == first != {}


@virtually
async def test_nothing_is_ordered_before_proxies_listen_nor_validated_before_they_answer(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        await rig.proxy("n2")
        await rig.route("app.test")
        await later(rig)
        assert "n2 is still starting" in rig.status().problem
        assert not authority.accounts
        await rig.proxy("n2", proxy_fault="port 80 is in use")
        await later(rig)
        assert (rig.state(), len(authority.hosts)) == ("VALID", 1)


@virtually
async def test_a_node_that_applies_no_map_prevents_no_validation_and_is_suspected_if_one_fails(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        rig.proxies_follow = False
        authority.error = AcmeFailed("404", refused=True)
        await rig.route("app.test")
        await later(rig)
        assert authority.validations == 1
        assert rig.status().problem.startswith("404; some nodes did not serve the ACME challenge")
        authority.error = None
        await later(rig, MINUTE_MS)
        assert rig.state() == "VALID"


@virtually
async def test_a_proxy_that_never_starts_prevents_no_renewal(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        await rig.route("app.test")
        await later(rig)
        await rig.proxy("n2")
        await later(rig, 61 * DAY_MS)
        assert (rig.state(), len(authority.signed)) == ("VALID", 2)


@virtually
async def test_settings_that_cannot_be_read_change_the_issuer_of_no_host(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        await rig.route("app.test", PUBLIC, "app.localhost")
        await later(rig)
        first = await rig.served()
        await rig.cluster.memory.txn(Txn(then=(Put(keys.NETWORK, b"damaged"),)), timeout_s=1)
        await later(rig)
        await later(rig, 61 * DAY_MS)
        assert [host for host, one in (await rig.served()).items() if one != first[host]] == ["app.localhost"]
        assert {one.directory for one in authority.accounts} == {"https://ca.test/directory"}
        assert "cannot be read" in rig.status().problem


@virtually
async def test_hosts_that_cannot_be_public_and_wildcards_reach_no_authority(tmp_path):
    private = ("localhost", "a.test", "*.a.lan", "a.home.arpa", "example.com", "a.example.org", "nas", "192.0.2.1")
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        await rig.use("")
        await rig.route(*private, f"*.{PUBLIC}")
        await rig.route(PUBLIC, namespace="team", tls=RouteTls.INTERNAL)
        await later(rig)
        assert set(await rig.served()) == {*private, PUBLIC}
        assert "needs a DNS challenge" in rig.status(f"*.{PUBLIC}").problem
        assert not authority.accounts


@virtually
async def test_a_certificate_outlives_its_route_for_a_month(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        for _ in range(2):
            await rig.route("app.test")
            await later(rig)
            await rig.route()
            await later(rig)
            await later(rig, 29 * DAY_MS)
        assert (authority.validations, await rig.served()) == (1, {})
        assert [one.state for one in (await rig.call("ListCertificates")).certificates] == ["UNUSED"]
        await later(rig, 2 * DAY_MS)
        assert find_issued(rig.view, "app.test") is None


@virtually
async def test_the_certificate_of_a_preview_is_reused_until_it_expires(tmp_path):
    host = "pr-1.previews.test"
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        settings = PreviewSettings(project="default", domain="previews.test", enabled=True)
        await rig.put(keys.preview_settings("default"), settings)
        for unused_days in (40, 0):
            await rig.route(host)
            await later(rig)
            assert list(await rig.served()) == [host]
            await rig.route()
            await later(rig)
            await later(rig, unused_days * DAY_MS)
        chain = find_issued(rig.view, host).chain
        await later(rig, chain.not_after_ms - rig.clock.wall_ms() - DAY_MS)
        assert (authority.validations, find_issued(rig.view, host).chain) == (1, chain)
        await later(rig, DAY_MS)
        assert find_issued(rig.view, host) is None
