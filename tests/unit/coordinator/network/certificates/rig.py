"""A coordinator's certificate API, certificate controller and proxy secrets, backed by an in-memory store."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial

from cloudless.adapters.acme.session import AcmeSession
from cloudless.adapters.clock_and_ids import RandomIds
from cloudless.coordinator.agents.proxy_secrets import ProxySecretsBuilder
from cloudless.coordinator.api.secrets.certificates import CertificateHandlers
from cloudless.coordinator.controllers.certificates.certificate_store import CertificateDependencies
from cloudless.coordinator.controllers.certificates.controller import RouteCertificateController
from cloudless.coordinator.identity.secret_encryption import decrypt_value
from cloudless.coordinator.state.expiry_leases import RollingLease
from cloudless.coordinator.state.failure_backoff import FailureBackoff
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, NetworkRecord, NodeNetwork, Route, ServiceSpec
from cloudless.core.network.certificates.status import find_certificate_status
from cloudless.rpc.v1 import certificate_pb2 as pb
from tests.harness.builders import build_node, build_workload
from tests.harness.virtual_time import running
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context, serving


class Rig:
    def __init__(self, service):
        self.service, self.cluster, self.clock, self.view = service, service.cluster, service.clock, service.view
        self.api = CertificateHandlers(service.access, service.issuer)
        self.set_aside = FailureBackoff(self.clock)
        self.proxies_follow = True
        self.challenges = {}  # what proxies answer: they learn it only when they are waited for

    def leading(self, open_session=AcmeSession, sealing=True):
        parts = CertificateDependencies(
            own_id="c1",
            replica=self.cluster.replica,
            issuer=self.service.issuer,
            sealing=sealing,
            events=RollingLease(self.cluster.store, self.clock),
            clock=self.clock,
            ids=RandomIds(),
        )
        controller = RouteCertificateController(parts, self.set_aside, self._wait_applied, open_session)
        return running(controller.run(1, self.cluster.committer))

    async def _wait_applied(self, revision, timeout_s):
        self.challenges = (await self.builder().build(self.view)).challenges
        return self.proxies_follow

    def builder(self):
        return ProxySecretsBuilder(partial(decrypt_value, self.service.issuer))

    async def served(self):
        return {host: one for one in (await self.builder().build(self.view)).certificates for host in one.hosts}

    def status(self, host="app.test"):
        return find_certificate_status(self.view, host, self.clock.wall_ms())

    def state(self, host="app.test"):
        return self.status(host).state.value

    async def call(self, method, **fields):
        return await getattr(self.api, method)(getattr(pb, f"{method}Request")(**fields), context())

    async def put(self, key, record):
        await self.cluster.replica.wait_for(await self.cluster.put(key, record), timeout_s=60)

    async def route(self, *hosts, namespace="default", **fields):
        service = ServiceSpec(routes=(Route(hosts=hosts, **fields),) if hosts else ())
        await self.put(keys.workload(namespace, "web"), build_workload(namespace=namespace, service=service))

    async def use(self, directory, roots="", email=""):
        await self.put(keys.NETWORK, NetworkRecord(acme_directory=directory, acme_roots=roots, acme_email=email))

    async def proxy(self, node_id="n1", **told):
        await self.cluster.set_reachable(node_id, True)
        await self.put(keys.node_info(node_id), build_node(node_id, network=NodeNetwork(**told)))


@asynccontextmanager
async def rigged(folder):
    async with serving(folder) as service:
        rig = Rig(service)
        await rig.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level="0.14"))
        await rig.use("https://ca.test/directory")
        await rig.proxy(http_port=80)
        yield rig


async def later(rig, by_ms=0):
    rig.clock.ahead_ms += by_ms
    await asyncio.sleep(31)
