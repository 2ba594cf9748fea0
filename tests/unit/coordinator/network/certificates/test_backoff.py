"""How long the leader pauses after a failure, and when it stops waiting for an order or a proxy."""

import asyncio

from cloudless.adapters.acme.models import AcmeFailed
from cloudless.core.network.certificates.issuance import HOUR_MS, MINUTE_MS
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.network.certificates.authority import Authority
from tests.unit.coordinator.network.certificates.rig import later, rigged

AWAY = AcmeFailed("away")
REFUSAL = AcmeFailed("no", refused=True)


async def pauses_s(rig, attempts):
    """Let so many attempts be made, and return the pause after each, to ten seconds."""
    found = []
    for _ in range(attempts):
        await later(rig, 7 * HOUR_MS)
        found.append(round((rig.status().next_try_ms - rig.clock.wall_ms()) / 1000, -1))
    return found


@virtually
async def test_outages_and_refusals_do_not_lengthen_the_pauses_of_each_other(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        authority.outage, authority.error = AWAY, REFUSAL
        await rig.route("app.test")
        await later(rig)
        assert await pauses_s(rig, 4) == [30, 120, 600, 600]
        authority.outage = None
        assert await pauses_s(rig, 3) == [60, 300, 900]
        authority.outage = AWAY
        assert await pauses_s(rig, 2) == [10, 30]
        authority.outage = None
        assert await pauses_s(rig, 1) == [2700]


@virtually
async def test_an_order_without_a_verdict_is_given_up_for_a_new_one(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        authority.error = AcmeFailed("still processing")
        await rig.route("app.test")
        await later(rig)
        assert await pauses_s(rig, 6) == [30, 120, 600, 600, 600, 60]
        assert rig.status().problem.endswith("was abandoned: still processing")
        authority.error = None
        await later(rig, MINUTE_MS)
        assert (rig.state(), list(authority.signed)) == ("VALID", ["1"])


@virtually
async def test_leaders_that_die_one_after_another_give_an_order_up_too(tmp_path):
    async with rigged(tmp_path) as rig:
        authority = Authority(rig)
        authority.stuck.add("app.test")
        await rig.route("app.test")
        for _ in range(7):
            rig.clock.ahead_ms += HOUR_MS
            async with rig.leading(authority):
                await asyncio.sleep(1)
        assert (rig.state(), len(authority.hosts)) == ("FAILING", 1)


@virtually
async def test_an_order_outlasts_any_outage(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        authority.error = AWAY
        await rig.route("app.test")
        await later(rig)
        authority.outage, authority.error = AWAY, None
        await pauses_s(rig, 10)
        authority.outage = None
        await later(rig, HOUR_MS)
        assert (rig.state(), len(authority.hosts)) == ("VALID", 1)


@virtually
async def test_a_first_certificate_waits_two_minutes_for_a_proxy_that_stays_starting_across_leader_changes(tmp_path):
    async with rigged(tmp_path) as rig:
        authority = Authority(rig)
        await rig.proxy("n1")
        await rig.proxy("n2")
        await rig.route("app.test")
        async with rig.leading(authority):
            await later(rig)
            await later(rig, HOUR_MS)
            await rig.proxy("n1", http_port=80)
            await later(rig)
            await later(rig, MINUTE_MS)
        assert "n2 is still starting" in rig.status().problem
        assert not authority.accounts
        async with rig.leading(authority):
            await later(rig, MINUTE_MS)
        assert rig.state() == "VALID"
