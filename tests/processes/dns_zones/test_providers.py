"""The DNS providers against Knot and mock APIs, and DNS-01 challenges against Pebble."""

import shutil
from functools import partial

import pytest

from cloudless.adapters.dns_providers.cloudflare import Cloudflare
from cloudless.adapters.dns_providers.process import update_zone
from cloudless.adapters.dns_providers.provider import Login, ZoneFullError
from cloudless.adapters.dns_providers.rfc2136 import Rfc2136
from cloudless.adapters.dns_providers.route53 import Route53
from cloudless.core.network.public_dns.record_sets import Owner, ZoneContents
from cloudless.errors import Conflict
from tests.free_ports import free_ports
from tests.knot import KEY_NAME, SECRET, run_knot
from tests.processes.acme_fixtures import run_pebble, settled
from tests.processes.dns_zones.provider_mocks import CloudflareApi, Route53Api, serve
from tests.unit.coordinator.network.public_dns.zone_cluster import HOST, ZONE, zone_cluster
from tests.waiting import until

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(not (shutil.which("knotd") and shutil.which("pebble")), reason="needs knot and pebble"),
]


@pytest.fixture(params=["rfc2136", "cloudflare", "route53"])
def connect(request):
    def connect(build, server="", key_name=KEY_NAME, secret=SECRET):
        return build(Login(ZONE, server, key_name, secret))

    if request.param == "rfc2136":
        with run_knot(ZONE) as knot:
            yield partial(connect, Rfc2136, knot.server)
    elif request.param == "cloudflare":
        with serve(CloudflareApi()) as port:
            yield partial(connect, partial(Cloudflare, secure=False, host="127.0.0.1", port=port))
    else:
        with serve(Route53Api()) as port:
            yield partial(connect, partial(Route53, endpoint=f"http://127.0.0.1:{port}"))


def read(provider):
    records = (found._replace(values=tuple(sorted(found.values))) for found in provider.read())
    return ZoneContents(ZONE, records, Owner("c", 0))


def test_records_are_created_changed_and_deleted(connect):
    for name, values, ttl_s in (
        (f"*.{ZONE}", {"192.0.2.1", "2001:db8::1"}, 60),
        (ZONE, {"192.0.2.1"}, 60),
        (ZONE, {"192.0.2.1", "192.0.2.2"}, 120),
        (f"_acme-challenge.{ZONE}", {'"token"'}, 60),
        (f"_acme-challenge.{ZONE}", set(), 60),
    ):
        provider = connect()
        provider.write(read(provider).plan_step(name, values, ttl_s))
        contents = read(provider)
        assert (contents.list_owned_values(name), contents.plan_step(name, values, ttl_s)) == (values, [])
    assert (contents.list_owned_names(), contents.list_values(HOST)) == ([f"*.{ZONE}", ZONE], set())


def test_two_writers_cannot_each_delete_the_address_that_the_other_keeps(connect):
    first, late = connect(), connect()
    first.write(read(first).plan_step(HOST, {"192.0.2.1", "192.0.2.2"}, 60))
    contents = read(first)
    late.write(contents.plan_step(ZONE, {"192.0.2.2"}, 60))
    connect().write(contents.plan_step(HOST, {"192.0.2.1"}, 60))
    with pytest.raises(Exception, match=r"NXRRSET|does not exist|InvalidChangeBatch"):
        late.write(contents.plan_step(HOST, {"192.0.2.2"}, 60))
    assert read(first).list_values(HOST) == {"192.0.2.1"}


def test_a_full_cloudflare_zone_is_recognized_and_accepts_a_swap():
    with serve(CloudflareApi(quota=3)) as port:
        connect = partial(Cloudflare, Login(ZONE, "", "", SECRET), secure=False, host="127.0.0.1", port=port)
        connect().write(read(connect()).plan_step(HOST, {"192.0.2.1"}, 60))
        contents, wanted = read(connect()), {"2001:db8::1", "203.0.113.1"}
        with pytest.raises(ZoneFullError):
            connect().write(contents.plan_step(HOST, wanted, 60))
        connect().write(contents.plan_swap(HOST, wanted, 60))
        assert read(connect()).list_values(HOST) == {"203.0.113.1"}


def test_wrong_credentials_are_an_error_instead_of_an_empty_zone(connect):
    with pytest.raises(Exception, match=r"check the key|Invalid"):
        read(connect(key_name="wrong", secret="d3Jvbmc="))


async def test_pebble_issues_and_renews_a_wildcard_certificate_and_no_challenge_remains(tmp_path):
    wildcard, challenge = f"*.{HOST}", f"_acme-challenge.{HOST}"
    with run_knot(ZONE) as knot:
        async with (
            zone_cluster(tmp_path, update_zone, server=knot.server, propagation_s=1) as cluster,
            run_pebble(tmp_path, knot.server, *free_ports(1), PEBBLE_AUTHZREUSE="0") as ca,
        ):
            with pytest.raises(Conflict, match="check the key"):
                await cluster.add_zone("d3Jvbmc=", server=knot.server)
            rig = cluster.rig
            await rig.use(*ca)
            await rig.route(HOST, wildcard)
            async with cluster.leading(), rig.leading():
                assert [(await settled(rig, host)).problem for host in (HOST, wildcard)] == ["", ""]
                first = (await rig.served())[wildcard]
                await rig.call("RenewCertificate", host=wildcard)
                assert (await settled(rig, wildcard)).problem == ""
                assert (await rig.served())[wildcard].chain != first.chain
                await until(lambda: not knot.query(challenge, "TXT") + knot.query(f"_cloudless.{challenge}", "TXT"))
            assert tuple(knot.query(f"any.{HOST}", "A")) == cluster.addresses(1, 2, 3)
