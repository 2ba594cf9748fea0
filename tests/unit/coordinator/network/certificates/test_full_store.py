"""Certificates are renewed while users' writes are refused for want of space, and as soon as etcd has some again."""

import asyncio

import pytest

from cloudless.coordinator.api.secrets.certificates import CertificateHandlers
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.state.expiry_leases import RecordLeases
from cloudless.core.network.certificates.issuance import DAY_MS
from cloudless.errors import NoSpace
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.network.certificates.authority import Authority
from tests.unit.coordinator.network.certificates.rig import later, rigged
from tests.unit.coordinator.network.certificates.service_fixtures import own


def fill_nine_tenths(rig):
    def refuse():
        raise NoSpace("the rest is kept for the cluster")

    cluster, leases = rig.cluster, RecordLeases.of(rig.cluster.store, rig.clock)
    access = StateAccess("c1", cluster.replica, cluster.committer, leases, rig.clock, rig.service.access.ids, refuse)
    rig.api = CertificateHandlers(access, rig.service.issuer)


@virtually
async def test_the_last_tenth_of_the_quota_serves_renewals_and_nothing_new(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        await rig.call("SetCertificate", **own(rig, age_days=80))
        await rig.route("app.test", "a.shop.test")
        await later(rig)
        fill_nine_tenths(rig)
        await later(rig, 61 * DAY_MS)
        assert len(authority.signed) == 2
        await rig.call("RenewCertificate", host="app.test")
        await rig.call("SetCertificate", **own(rig))
        await later(rig)
        assert (len(authority.signed), rig.state("a.shop.test")) == (3, "VALID")
        with pytest.raises(NoSpace):
            await rig.call("SetCertificate", **own(rig, name="another"))


@pytest.mark.extended
@virtually
async def test_nothing_is_ordered_that_etcd_cannot_store_and_it_is_made_up_for(tmp_path):
    async with rigged(tmp_path) as rig, rig.leading(authority := Authority(rig)):
        await rig.route("app.test")
        await later(rig)
        rig.cluster.memory.full = True
        await later(rig, 61 * DAY_MS)
        await asyncio.sleep(3600)
        assert len(authority.hosts) == 1
        with pytest.raises(NoSpace):
            await rig.call("RenewCertificate", host="app.test")
        rig.cluster.memory.full = False
        await asyncio.sleep(660)
        assert (rig.state(), len(authority.signed)) == ("VALID", 2)
