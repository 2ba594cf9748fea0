"""A cluster with three proxies and one DNS zone, and a provider that keeps the zone in memory."""

import asyncio
import math
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import patch

from cloudless.coordinator.api.network import public_dns
from cloudless.coordinator.controllers.public_dns import DnsZoneController
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, DnsZone, NodeSpec
from cloudless.core.model.node import PUBLIC_ADDRESS_LABEL
from cloudless.core.network.public_dns.record_sets import ZONE_FULL, RecordSet
from cloudless.core.state.cluster_view import find_record
from cloudless.errors import Unavailable
from cloudless.rpc.v1 import network_pb2 as pb
from tests.harness.virtual_time import running
from tests.knot import KEY_NAME, SECRET
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context
from tests.unit.coordinator.network.certificates.rig import rigged

ZONE, HOST = "zone.test", "shop.zone.test"


class MemoryProvider:
    def __init__(self, *records):
        self.sets = {record[:2]: record for record in records}
        self.history, self.error, self.ignores_writes = [], "", False
        self.get_delay_s = lambda: 0
        self.quota = math.inf

    def count_records(self, steps=()):
        sets = self.sets | {new[:2]: new for _, new in steps}
        return sum(len(record.values) for record in sets.values())

    def values(self, name=HOST, kind="A"):
        return self.sets.get((name, kind), RecordSet(name, kind)).values

    async def __call__(self, zone, secret, transactions):
        return await asyncio.shield(self._serve(transactions))  # A request can arrive after its sender has died.

    async def _serve(self, transactions):
        await asyncio.sleep(self.get_delay_s())
        if self.error:
            raise Unavailable(self.error)
        errors = {}
        for name, steps in transactions.items():
            if any(self.values(*old[:2]) != old.values for old, _ in steps):
                errors[name] = "conflict"
            elif self.count_records(steps) > self.quota:
                errors[name] = ZONE_FULL
            elif not self.ignores_writes:
                self.sets |= {new[:2]: new for _, new in steps}
                self.history.append(self.values())
        self.sets = {key: record for key, record in self.sets.items() if record.values}
        return list(self.sets.values()), errors


class ZoneCluster:
    def __init__(self, rig, provider, network):
        self.rig, self.provider, self.network = rig, provider, network
        self.api = public_dns.DnsZoneHandlers(SimpleNamespace(access=rig.service.access, issuer=rig.service.issuer))

    def leading(self):
        controller = DnsZoneController(self.rig.cluster.replica, self.rig.service.issuer, self.rig.clock, self.provider)
        return running(controller.run(1, self.rig.cluster.committer))

    async def call(self, method, **fields):
        with patch.object(public_dns, "update_zone", self.provider):
            return await getattr(self.api, method)(getattr(pb, f"{method}Request")(**fields), context())

    async def add_zone(self, secret=SECRET, **settings):
        defaults = {"provider": "rfc2136", "server": "ns.invalid", "key_name": KEY_NAME, "namespaces": ["default"]}
        await self.call("SetDnsZone", name=ZONE, settings=defaults | settings, secret=secret)

    async def read_zone(self, after_s=3):
        await asyncio.sleep(after_s)
        return (await self.call("ListDnsZones")).zones[0]

    async def set_node(self, number, labels=(), **spec):
        labels = {PUBLIC_ADDRESS_LABEL: f"{self.network}.{number}", **dict(labels)}
        await self.rig.put(keys.node_spec(f"n{number}"), NodeSpec(labels=labels, **spec))

    async def set_online(self, number, is_online):
        await self.rig.cluster.set_reachable(f"n{number}", is_online)

    async def set_cluster(self, **fields):
        await self.rig.put(keys.CLUSTER, ClusterRecord(**{"id": CLUSTER_ID, "feature_level": "0.14", **fields}))

    def get_zone(self):
        return find_record(self.rig.view, DnsZone, ZONE)

    def addresses(self, *numbers):
        return tuple(f"{self.network}.{number}" for number in numbers)


@asynccontextmanager
async def zone_cluster(directory, provider, network="192.0.2", **settings):
    (directory / network).mkdir()
    async with rigged(directory / network) as rig:
        cluster = ZoneCluster(rig, provider, network)
        await cluster.set_cluster()
        for number in (1, 2, 3):
            await rig.proxy(f"n{number}", http_port=80)
            await cluster.set_node(number)
        await rig.route(HOST)
        await cluster.add_zone(**settings)
        yield cluster
