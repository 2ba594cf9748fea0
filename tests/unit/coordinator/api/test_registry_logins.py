"""RegistryService: logins are sealed, for all namespaces or one, and no answer has a password."""

from contextlib import asynccontextmanager

import pytest

from cloudless import __version__
from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.coordinator.api.secrets.registries import RegistryLoginHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.coordinator.identity.secret_encryption import decrypt_value, plan_secret_reencryption
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.identity.key_rotation import keys_in_use
from cloudless.core.model import ClusterRecord, Role
from cloudless.core.registry_logins import encryption_label, find_effective_login
from cloudless.core.versions import level_of
from cloudless.errors import Conflict, Denied, InvalidSpec, NotFound
from cloudless.rpc.codec import encode_record
from cloudless.rpc.v1 import secret_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context
from tests.unit.coordinator.identity.serving import serving as serving_identity

PASSWORD = "tiger-in-the-tank"
IMAGE = "ghcr.io/team/web:1"


class Serving:
    def __init__(self, service):
        self.service, self.issuer, self.cluster = service, service.issuer, service.cluster
        self.logins = RegistryLoginHandlers(service.access, service.issuer)

    async def set(self, registry="ghcr.io", password=PASSWORD, username="ci", **more):
        request = pb.SetRegistryLoginRequest(registry=registry, username=username, password=password, **more)
        return await self.logins.SetRegistryLogin(request, context())

    async def list(self, namespace=""):
        request = pb.ListRegistryLoginsRequest(namespace=namespace)
        return (await self.logins.ListRegistryLogins(request, context())).logins

    async def delete(self, registry="ghcr.io", namespace=""):
        request = pb.DeleteRegistryLoginRequest(registry=registry, namespace=namespace)
        return await self.logins.DeleteRegistryLogin(request, context())

    def used(self, namespace="default", image=IMAGE):
        """Return as whom the workloads of a namespace fetch an image, and with which password."""
        held = find_effective_login(self.service.view, namespace, image)
        if held is None:
            return None
        return held.record.username, decrypt_value(
            self.issuer, held.record.password, encryption_label(held.record)
        ).decode()


@asynccontextmanager
async def serving(folder):
    async with serving_identity(folder) as service:
        await service.cluster.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level_of(__version__)))
        await service.cluster.replica.linearize(timeout_s=1)
        yield Serving(service)


@virtually
async def test_a_login_is_for_all_namespaces_unless_one_has_its_own(tmp_path):
    async with serving(tmp_path) as api:
        assert (await api.set("https://GHCR.io/team")).registry == "ghcr.io"
        await api.set(username="team", password="lion", namespace="team")
        assert api.used() == ("ci", PASSWORD)
        assert api.used("team") == ("team", "lion")
        assert api.used(image="web") is None
        assert [(one.registry, one.namespace, one.username) for one in await api.list("team")] == [
            ("ghcr.io", "", "ci"), ("ghcr.io", "team", "team"),
        ]  # fmt: skip
        assert len(await api.list("other")) == 1
        await api.delete(namespace="team")
        assert api.used("team") == ("ci", PASSWORD)
        with pytest.raises(NotFound, match=r"no credentials for registry ghcr\.io are stored in namespace team"):
            await api.delete(namespace="team")


@virtually
async def test_a_password_is_stored_sealed_and_never_answered(tmp_path):
    async with serving(tmp_path) as api:
        answer = await api.set(options=WriteOptions(request_id="r1"))
        again = await api.set(password="another", options=WriteOptions(request_id="r1"))
        assert again.header.revision == answer.header.revision
        listed = await api.list()
        stored = encode_record(find_effective_login(api.service.view, "default", IMAGE).record)
        for shown in (str(answer), str(listed), repr(stored)):
            assert "tiger" not in shown
        await api.set(password="new", options=WriteOptions(if_revision=listed[0].revision))
        with pytest.raises(Conflict):
            await api.set(options=WriteOptions(if_revision=listed[0].revision))
        assert api.used() == ("ci", "new")


@virtually
async def test_what_cannot_be_a_login_is_refused_by_name(tmp_path):
    async with serving(tmp_path) as api:
        for fields, words in (
            ({"registry": "team/web"}, "registry: must be a registry host as used in image names"),
            ({"username": ""}, "username: must be 1 to 255"),
            ({"username": "a\x1b[2J"}, "username: must be one line"),
            ({"password": ""}, "password: must be 1 to 16384 bytes"),
            ({"password": "x" * 16385}, "not 16385"),
            ({"namespace": "No/Name"}, "namespace: must be 1 to 63 characters long"),
            ({"helper": "ecr-login"}, "helper: cannot be combined"),
            (
                {"helper": "../sh", "username": "", "password": ""},
                "helper: must be the name of the credential helper without the prefix `docker-credential-`",
            ),
        ):
            with pytest.raises(InvalidSpec) as caught:
                await api.set(**fields)
            assert words in " ".join(map(str, caught.value.problems))
        assert not await api.list()


@virtually
async def test_only_admins_have_nodes_run_a_helper(tmp_path):
    async with serving(tmp_path) as api:
        helper = {"username": "", "password": "", "helper": "ecr-login"}
        set_current_caller(AuthenticatedCaller(Caller("bob", Role.OPERATOR), None))
        with pytest.raises(Denied, match="only admins"):
            await api.set(**helper)
        set_current_caller(AuthenticatedCaller(Caller("ann", Role.ADMIN), None))
        await api.set(**helper)
        assert [(one.helper, one.updated_by) for one in await api.list()] == [("ecr-login", "person/ann")]


@virtually
async def test_cluster_key_rotation_reencrypts_logins(tmp_path):
    async with serving(tmp_path) as api:
        await api.set()
        old, new = api.issuer.get_cluster_key(), ClusterKey.new()
        await api.issuer.add_key(new)
        assert keys_in_use(api.service.view) == {old.name}
        await api.cluster.committer.commit(plan_secret_reencryption(api.service.view, api.issuer, new))
        await api.cluster.replica.linearize(timeout_s=1)
        assert keys_in_use(api.service.view) == {old.name, new.name}, "the authorities have the old one"
        assert api.used() == ("ci", PASSWORD)
        assert plan_secret_reencryption(api.service.view, api.issuer, new) is None
