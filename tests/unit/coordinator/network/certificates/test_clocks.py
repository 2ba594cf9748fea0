"""What a leader with a wrong clock leaves behind, and what the next one makes of it."""

import time

import pytest
from cryptography import x509

from cloudless.adapters.acme.models import AcmeFailed
from cloudless.core.network.certificates.certificate_catalog import find_issued
from cloudless.core.network.certificates.issuance import DAY_MS, HOUR_MS, MINUTE_MS
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.network.certificates.authority import Authority
from tests.unit.coordinator.network.certificates.rig import later, rigged

HOST = "app.localhost"
YEAR_MS = 365 * DAY_MS


async def is_valid_today(rig):
    pems = ((await rig.served())[HOST].chain, (await rig.call("GetCertificateRoot")).root_pem)
    read = [x509.load_pem_x509_certificate(pem.encode()) for pem in pems]
    return all(one.not_valid_before_utc.timestamp() < time.time() < one.not_valid_after_utc.timestamp() for one in read)


@virtually
async def test_a_clock_that_is_a_time_zone_ahead_does_no_harm(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading():
        await rig.route(HOST)
        rig.clock.ahead_ms = 14 * HOUR_MS
        await later(rig)
        assert await is_valid_today(rig)


@pytest.mark.parametrize("wrong_ms", [2 * DAY_MS, YEAR_MS, -100 * DAY_MS, -50 * YEAR_MS])
@virtually
async def test_what_a_wrong_clock_signed_is_replaced_once_it_is_right_and_the_root_stays(tmp_path, wrong_ms):
    async with rigged(tmp_path) as rig, rig.leading():
        rig.clock.ahead_ms = wrong_ms
        await rig.route(HOST)
        await later(rig)
        root = (await rig.call("GetCertificateRoot")).root_pem
        await later(rig, -wrong_ms)
        assert await is_valid_today(rig)
        assert (rig.state(HOST), (await rig.call("GetCertificateRoot")).root_pem) == ("VALID", root)
        status, revision = rig.status(HOST), rig.view.revision
        assert status.next_try_ms <= rig.clock.wall_ms() + 60 * DAY_MS
        assert status.not_after_ms - status.not_before_ms < 825 * DAY_MS, "Apple's clients take no longer one"
        await later(rig)
        assert rig.view.revision == revision


@pytest.mark.parametrize("wrong_ms", [70 * DAY_MS, 300 * DAY_MS, -100 * DAY_MS, -50 * YEAR_MS])
@virtually
async def test_a_clock_that_goes_wrong_replaces_no_good_certificate_by_a_bad_one(tmp_path, wrong_ms):
    async with rigged(tmp_path) as rig, rig.leading():
        await rig.route(HOST)
        await later(rig)
        for by_ms in (wrong_ms, -wrong_ms):
            await later(rig, by_ms)
            assert await is_valid_today(rig)


@virtually
async def test_pauses_and_limits_that_a_clock_ahead_has_noted_keep_their_length(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        rig.clock.ahead_ms = YEAR_MS
        authority.error = AcmeFailed("no", refused=True, retry_after_ms=rig.clock.wall_ms() + 10 * HOUR_MS)
        await rig.route("app.test")
        await later(rig)
        authority.error = None
        await later(rig, -YEAR_MS)
        await later(rig, 10 * HOUR_MS - MINUTE_MS)
        assert rig.state() == "FAILING"
        await later(rig, 2 * MINUTE_MS)
        assert rig.state() == "VALID"


@virtually
async def test_what_an_authority_issued_to_a_clock_ahead_is_renewed_at_two_thirds_all_the_same(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        rig.clock.ahead_ms = authority.behind_ms = 80 * DAY_MS
        await rig.route("app.test")
        await later(rig)
        await later(rig, -80 * DAY_MS)
        assert find_issued(rig.view, "app.test").renew_at_ms <= rig.clock.wall_ms() + 60 * DAY_MS
        assert len(authority.signed) == 1


@virtually
async def test_a_clock_behind_orders_nothing_and_is_suspected(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        await rig.route("app.test")
        await later(rig)
        await later(rig, -YEAR_MS)
        assert (rig.state(), len(authority.signed)) == ("FAILING", 1)
        assert "clock" in rig.status().problem
        await later(rig, YEAR_MS)
        assert (rig.state(), len(authority.signed)) == ("VALID", 1)
