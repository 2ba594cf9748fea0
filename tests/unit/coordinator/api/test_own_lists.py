"""A list without a namespace contains the namespaces of a restricted caller, and no other."""

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.coordinator.api.artifacts.artifacts import ArtifactHandlers
from cloudless.coordinator.api.namespaces import NamespaceHandlers
from cloudless.coordinator.api.network.ingress import IngressHandlers
from cloudless.coordinator.api.secrets.configs import ConfigHandlers
from cloudless.coordinator.api.secrets.registries import RegistryLoginHandlers
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.api.tasks import TaskHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core import keys, model
from cloudless.core.identity.authorization import Caller
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.scheduler_fixtures import CONTEXT, build_access
from tests.unit.coordinator.leading import leading
from tests.unit.core.monitoring.problems.shop import Shop

VERSION = model.SecretVersion(number=1, sealed=b"x", sealed_with="key")
LISTS = [
    (rpc.LIST_WORKLOADS, WorkloadHandlers, ()),
    (rpc.LIST_TASKS, TaskHandlers, ()),
    (rpc.LIST_NAMESPACES, NamespaceHandlers, ()),
    (rpc.LIST_ROUTES, IngressHandlers, (None, None)),
    (rpc.LIST_SECRETS, SecretHandlers, (None,)),
    (rpc.LIST_CONFIGS, ConfigHandlers, ()),
    (rpc.LIST_REGISTRY_LOGINS, RegistryLoginHandlers, (None,)),
    (rpc.LIST_ARTIFACTS, ArtifactHandlers, (None,)),
]


def add_project(shop, namespace):
    route = model.Route(hosts=(f"{namespace}.test",), redirect="https://example.com")
    shop.add("site", namespace, on="h1", service=model.ServiceSpec(routes=(route,)))
    named = {"namespace": namespace, "name": "key"}
    shop.cluster.put(keys.secret(namespace, "key"), model.SecretRecord(**named, versions=(VERSION,)))
    shop.cluster.put(keys.config(namespace, "key"), model.ConfigRecord(**named, versions=(VERSION,)))
    login = model.RegistryLogin(namespace=namespace, registry="registry.test", password=VERSION)
    shop.cluster.put(keys.registry_login(namespace, login.registry), login)
    version = model.ArtifactVersion(digest=f"sha256:{'0' * 64}")
    folder = model.ArtifactRecord(**named, kind=model.ArtifactKind.FOLDER, versions=(version,))
    shop.cluster.put(keys.artifact(namespace, folder.kind.value, "key"), folder)


@pytest.mark.parametrize(("method", "handler_class", "arguments"), LISTS, ids=[entry[0].name for entry in LISTS])
@virtually
async def test_a_restricted_caller_gets_only_their_namespaces(method, handler_class, arguments):
    shop = Shop()
    add_project(shop, "bakery")
    add_project(shop, "payroll")
    async with leading() as cluster:
        for event in shop.cluster.history:
            await cluster.put(event.key, event.record)
        await cluster.replica.linearize(timeout_s=1)
        handle = getattr(handler_class(build_access(cluster), *arguments), method.name.partition("/")[2])
        for namespaces in ((), ("bakery",)):
            set_current_caller(AuthenticatedCaller(Caller("ann", model.Role.VIEWER, namespaces), None))
            listed = (await handle(method.request(), CONTEXT)).SerializeToString()
            assert (b"bakery" in listed, b"payroll" in listed) == (True, not namespaces)
