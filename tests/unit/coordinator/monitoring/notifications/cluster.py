"""The notifiers of three coordinators over one store in virtual time. The problems come from a `Shop`."""

import asyncio
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from copy import copy
from dataclasses import replace
from types import SimpleNamespace

from cloudless.adapters.notifications.process import TIMEOUT_S, deliver
from cloudless.coordinator.identity.secret_encryption import encrypt_destination_url
from cloudless.coordinator.monitoring.notifications.dependencies import NotifierDependencies
from cloudless.coordinator.monitoring.notifications.notifier import run_notifier
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core import keys
from cloudless.core.model import EventRecord, NotificationDestination
from cloudless.core.monitoring.problems.notification_problems import find_notification_problems
from cloudless.errors import Unavailable
from tests.harness.faulty_store import FaultyStore
from tests.harness.virtual_time import running
from tests.unit.coordinator.identity.serving import serving
from tests.unit.coordinator.leading import CLOCK
from tests.unit.core.monitoring.problems.shop import HOSTS, Shop

SETTLE_S = 150


class NotifyingCluster:
    """A destination without a URL is simulated: it records titles in `received`, or hangs if it is in `hanging`."""

    def __init__(self, service):
        self.service, self.shop = service, Shop()
        self.memory = service.cluster.memory
        self.received, self.hanging = defaultdict(list), set()
        self.stores = {host: FaultyStore(self.memory) for host in HOSTS}
        self.own_observations = {}
        self.tasks = {}
        self.images, self.image_checks, self.image_check_s = [], 0, 1
        self._problem_cache = {}
        self._initial_problems = set(self.shop.problems())

    async def add(self, name, url="", **fields):
        key, destination = self.service.issuer.get_cluster_key(), NotificationDestination(name=name, **fields)
        sealed = encrypt_destination_url(key, destination, url or name)
        await self.service.cluster.put(keys.notification_destination(name), sealed)

    async def record_event(self, kind):
        event = EventRecord(id=kind, at_ms=CLOCK.wall_ms(), kind=kind, subject="volume/shop/cache", message="gone")
        await self.service.cluster.put(keys.event(event.id), event)

    def observe(self, **changes):
        self.shop.observed = replace(self.shop.observed, **changes)

    def start(self, host):
        self.tasks[host] = asyncio.create_task(self._run(host))
        self.observe(responding=frozenset(self.tasks))

    async def stop(self, host):
        task = self.tasks.pop(host)
        assert task.cancel(), task.exception()
        await asyncio.wait([task])
        self.observe(responding=frozenset(self.tasks))

    async def settle(self):
        await CLOCK.sleep(SETTLE_S)

    def _list_new_problems(self, observed):
        key = (self.shop.view.revision, repr(observed))
        if key not in self._problem_cache:
            shop = copy(self.shop)
            shop.observed = observed
            self._problem_cache[key] = shop.problems().values()
        return [problem for problem in self._problem_cache[key] if problem.id not in self._initial_problems]

    async def _run(self, host):
        replica, committer = Replica(self.stores[host], CLOCK), Committer(self.stores[host], CLOCK)

        def observe():
            return self.own_observations.get(host, self.shop.observed)

        def list_all():
            return [*self._list_new_problems(observe()), *find_notification_problems(replica.machine)]

        problems, issuer = SimpleNamespace(list_all=list_all), self.service.issuer
        dependencies = NotifierDependencies(
            host, replica, committer, issuer, problems, observe, CLOCK, self._deliver, self._check_images
        )
        async with running(replica.run(), committer.run()):
            await run_notifier(dependencies)

    async def _check_images(self):
        self.image_checks += 1
        await CLOCK.sleep(self.image_check_s)
        return self.images

    async def _deliver(self, url, message):
        if "://" in url:
            with ThreadPoolExecutor() as pool:  # blocking the loop stops the virtual time during the real delivery
                pool.submit(asyncio.run, deliver(url, message)).result()
        elif url in self.hanging:
            await CLOCK.sleep(TIMEOUT_S)
            raise Unavailable("timed out")
        else:
            self.received[url].append(message.title.removeprefix("cloudless: ") if message else "heartbeat")


@asynccontextmanager
async def notifying(folder, *names):
    async with serving(folder) as service:
        cluster = NotifyingCluster(service)
        for name in names:
            await cluster.add(name)
        for host in sorted(HOSTS):
            cluster.start(host)
        try:
            yield cluster
        finally:
            for host in list(cluster.tasks):
                await cluster.stop(host)
