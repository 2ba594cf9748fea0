"""The setup that `test_notifications` shares with other test modules."""

from contextlib import asynccontextmanager

from cloudless import __version__
from cloudless.coordinator.api.monitoring.notifications import NotificationHandlers
from cloudless.core import keys
from cloudless.core.model import ClusterRecord
from cloudless.core.versions import level_of
from cloudless.rpc.v1 import notification_pb2 as pb
from tests.notification_receivers import TOKEN
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context, serving

URL = f"http://localhost/{TOKEN}"


class Api:
    def __init__(self, service):
        self.service, self.handlers = service, NotificationHandlers(service)

    async def put(self, key, record):
        await self.service.cluster.put(key, record)
        await self.service.cluster.replica.linearize(timeout_s=60)

    async def call(self, method, **fields):
        call_context = context()
        call_context.time_remaining = lambda: 60
        return await getattr(self.handlers, method)(getattr(pb, f"{method}Request")(**fields), call_context)

    async def set(self, name="ops", url=URL, heartbeat=True, **fields):
        return await self.call("SetDestination", name=name, url=url, heartbeat=heartbeat, **fields)

    async def send_test(self):
        return (await self.call("TestDestination", name="ops")).error


@asynccontextmanager
async def serving_api(folder, **fields):
    async with serving(folder) as service:
        api = Api(service)
        await api.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level_of(__version__), **fields))
        yield api
