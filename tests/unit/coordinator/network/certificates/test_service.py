"""Own certificates and logins: whom they are used for, and that no key is shown anywhere."""

import asyncio

import bcrypt
import pytest
from loguru import logger

from cloudless.adapters.pki.server_certificates import new_key_pem
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import Role, RouteTls
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.secret_pb2 import SetSecretRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.network.certificates.rig import rigged
from tests.unit.coordinator.network.certificates.service_fixtures import KEY, own


@virtually
async def test_an_own_certificate_is_used_for_the_hosts_of_its_namespace_only(tmp_path):
    async with rigged(tmp_path) as rig:
        await rig.route("a.shop.test", "*.shop.test", "shop.test", "x.y.shop.test")
        await rig.route("b.shop.test", namespace="team", tls=RouteTls.OWN)
        answer = await rig.call("SetCertificate", **own(rig, age_days=80))
        assert answer.hosts == list(await rig.served()) == ["*.shop.test", "a.shop.test"]
        assert rig.state("a.shop.test") == "EXPIRING"
        listed = (await rig.call("ListCertificates", namespace="team")).certificates
        assert [(one.name, one.state) for one in listed] == [("b.shop.test", "MISSING")]
        with pytest.raises(NotFound):
            await rig.call("RenewCertificate", namespace="team", host="shop.test")
        with pytest.raises(Conflict, match="in use"):
            await rig.call("DeleteCertificate", name="shop")
        await rig.call("SetCertificate", **own(rig, name="then"))
        await rig.call("DeleteCertificate", name="shop")
        await rig.call("DeleteCertificate", name="then", force=True)
        assert await rig.served() == {}


@virtually
async def test_what_cannot_be_stored_is_refused_by_name(tmp_path):
    async with rigged(tmp_path) as rig:
        for fields, words in (
            (own(rig, age_days=91), "certificate: the certificate expired at"),
            (own(rig, age_days=-2), "certificate: the certificate is not valid until"),
            (own(rig, name="*.shop"), "name: must be 1 to 63 characters long"),
            (own(rig) | {"private_key": new_key_pem().decode()}, "key: the key does not match any of the certificates"),
            (own(rig) | {"chain": "x" * 70_000}, "chain: exceeds the limit of"),
            ({"name": "a"}, "chain: the file contains no certificate"),
        ):
            with pytest.raises(InvalidSpec, match=words):
                await rig.call("SetCertificate", **fields)


@virtually
async def test_no_private_key_is_in_an_answer_a_log_or_the_store(tmp_path):
    shown = []
    sink = logger.add(shown.append, level="TRACE")
    async with rigged(tmp_path) as rig, rig.leading():
        await rig.route("a.shop.test", namespace="team", tls=RouteTls.OWN)
        await rig.route("app.localhost")
        combined = {"namespace": "team", "name": "shop", "chain": KEY.decode() + own(rig)["chain"]}
        answers = [await rig.call("SetCertificate", **combined, options=WriteOptions(request_id=id)) for id in "aab"]
        assert [answer.changed for answer in answers] == [True, True, False]
        await asyncio.sleep(1)
        served = await rig.served()
        shown += [answers, served, await rig.call("ListCertificates"), await rig.call("GetCertificateRoot")]
        shown.append(await rig.cluster.memory.read_page("/"))
    logger.remove(sink)
    assert len(served) == 2
    assert all(words in str(shown) for words in (keys.REQUESTS, "CertificateSet", "certificates/issuers"))
    for secret in ("PRIVATE KEY", *(one.key.splitlines()[2] for one in served.values())):
        assert secret not in str(shown)


async def test_every_coordinator_sends_proxies_the_same_hashes_of_the_newest_logins(tmp_path):
    async with rigged(tmp_path) as rig:
        secrets = SecretHandlers(rig.service.access, rig.service.issuer)

        async def store(value):
            await secrets.SetSecret(SetSecretRequest(name="users", value=value), context())

        await store(b"ann:{SHA}fEqNCco3Yq9h5ZUglD3CZJT4lBs=")
        await rig.route("app.test", basic_auth="users")
        builder = rig.builder()
        assert (await builder.build(rig.view)).logins == {}
        with pytest.raises(InvalidSpec, match="line 1 looks like a password hash"):
            await store(b"ann:$apr1$salt$hash")
        line = b"bob:" + bcrypt.hashpw(b"lion", bcrypt.gensalt(4))
        await store(b"ann:tiger\r\n" + line)
        built = await builder.build(rig.view)
        ann, bob = built.logins["default/users"].encode().splitlines()
        assert bcrypt.checkpw(b"tiger", ann.removeprefix(b"ann:"))
        assert bob == line
        assert await builder.build(rig.view) is built
        assert await rig.builder().build(rig.view) == built


@virtually
async def test_without_a_namespace_a_restricted_user_gets_their_own_certificates(tmp_path):
    async with rigged(tmp_path) as rig:
        await rig.route("a.shop.test")
        await rig.route("b.shop.test", namespace="team")
        set_current_caller(AuthenticatedCaller(Caller("ann", Role.VIEWER, ("team",)), None))
        assert [info.name for info in (await rig.call("ListCertificates")).certificates] == ["b.shop.test"]
