"""A shop whose node stores the volumes. Each application writes `NAME:VERSION` to its data when it starts."""

from contextlib import asynccontextmanager
from dataclasses import replace
from unittest.mock import patch

from cloudless.coordinator.api.releases import handlers
from cloudless.core import keys
from cloudless.core.model import HeldVolume, TaskState, VolumeRecord
from cloudless.core.model.task import NEVER_ACCESSED
from cloudless.core.state.cluster_view import list_records
from cloudless.core.state.releases import find_project
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.rpc.v1 import release_pb2
from tests.harness.virtual_time import running
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.auto_rollback_fixtures import service
from tests.unit.coordinator.releases.shop import SETTLE_S, Shop, mount, run_shop

ROUTE = {"ports": [{"name": "http", "containerPort": 80}], "ingress": [{"host": "shop.example.com", "port": "http"}]}


def app(name="web", version=1, mode="", claim="content", **spec):
    defaults = {**(ROUTE if name == "web" else {}), **({"volumes": mount(claim)} if claim else {})}
    return service(name, version, mode, **{"image": f"{name}:{version}", "networks": ["default"], **defaults, **spec})


def database(**spec):
    return service("db", **{"image": "mariadb:11", "networks": ["default"], "volumes": mount("db"), **spec})


def migration(mode=""):
    return {"preDeploy": [{"command": ["migrate"], "env": {"MODE": mode}}]}


class DataShop(Shop):
    """`seen` has the contents of all volumes at each start of an application."""

    def __init__(self, service):
        super().__init__(service)
        self.seen = []
        self.conditions = ()

    @property
    def project(self):
        return find_project(self.view, "shop")

    def read(self, name="content"):
        return self.disk.contents[find_volume(self.view, "shop", name).record.id]

    def list_leftovers(self):
        current = {record.id for record in list_records(self.view, VolumeRecord)}
        return [self.disk.contents[id] for id in self.disk.directories if id not in current]

    async def roll_back_data(self, wait_s=SETTLE_S, **fields):
        request = release_pb2.RestoreReleaseRequest(namespace="shop", **fields)
        response = await self.releases.RestoreReleaseWithData(request, context())
        await CLOCK.sleep(wait_s)
        return response

    async def get_warning(self):
        request = release_pb2.ListReleasesRequest(namespace="shop")
        return (await self.releases.ListReleases(request, context())).data_warning

    async def report_disk(self):
        while True:
            node = self.view.nodes["n1"]
            for record in list_records(self.view, VolumeRecord):
                self.disk.directories.setdefault(
                    record.id, HeldVolume(id=record.id, namespace="shop", name=record.name)
                )
            for volume_id in node.spec.deleted_volumes:
                self.disk.directories.pop(volume_id, None)
            info = replace(node.info, volumes=tuple(self.disk.directories.values()), conditions=self.conditions)
            if info != node.info:
                await self.put(keys.node_info("n1"), info)
            await CLOCK.sleep(0.5)

    def _build_report(self, task):
        report, earlier, env = super()._build_report(task), task.observed, task.desired.spec.env
        if task.wanted and task.desired.workload not in ("db", "cache"):
            writer = f"{'migrate' if task.desired.run else task.desired.workload}:{env['V']}"
            ids = (record.id for record in list_records(self.view, VolumeRecord) if record.name != "cache")
            contents = [self.disk.contents.setdefault(volume_id, []) for volume_id in ids]
            self.seen.append((writer, sorted({write for content in contents for write in content})))
            for content in contents:
                content.append(writer)
        was_ready = (report.state is TaskState.RUNNING and report.ready) or bool(earlier and earlier.was_ready)
        return replace(report, was_ready=was_ready, access_mark=earlier.access_mark if earlier else NEVER_ACCESSED)


@asynccontextmanager
async def run_data_shop(directory):
    async with run_shop(directory, DataShop) as shop, running(shop.report_disk()):
        with patch.object(handlers, "AgentStandbyStorage", lambda view, dialer: shop.disk):
            yield shop
