"""The audit trail outlives events and leaders, and stays within its limits."""

from contextlib import asynccontextmanager
from itertools import count

from cloudless import __version__
from cloudless.coordinator.api.monitoring.events import AuditTrailHandler
from cloudless.coordinator.identity import audit_trail
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core import keys
from cloudless.core.identity.audit_trail import PREFIX
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import ClusterRecord, EventRecord, Role
from cloudless.core.plan import Change
from cloudless.core.versions import level_of
from cloudless.rpc.v1.event_pb2 import ListAuditEventsRequest
from tests.harness.builders import build_running_task
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context, serving
from tests.unit.coordinator.leading import CLOCK
from tests.waiting import DEADLINE_S

DAY_MS = 86_400_000
QUOTA_BYTES = 500_000


class Trail:
    def __init__(self, service):
        self.service, self.cluster = service, service.cluster
        self.numbers = count()

    def open(self):
        return audit_trail.AuditTrail(self.cluster.store, self.cluster.replica, self.service.clock, QUOTA_BYTES)

    async def record(self, message, actor="person/admin", kind="TaskExec", subject="cluster"):
        at_ms = self.service.clock.wall_ms()
        event_id = f"{at_ms:013d}-{next(self.numbers):08}"
        event = EventRecord(id=event_id, at_ms=at_ms, kind=kind, subject=subject, message=message, actor=actor)
        await self.cluster.put(keys.event(event_id), event)

    async def lead(self):
        async with running(self.open().run(1, self.cluster.committer)):
            await CLOCK.sleep(30)

    async def delete(self, *deleted):
        await self.cluster.committer.commit(Change(deletes=deleted), timeout_s=DEADLINE_S)

    async def expire_events(self):
        for event_id in list(self.service.view.events):
            await self.delete(keys.event(event_id))

    async def list_messages(self, **fields):
        page = await AuditTrailHandler(self.service.access, self.open()).ListAuditEvents(
            ListAuditEventsRequest(**fields), context()
        )
        rest = await self.list_messages(**fields | {"page_token": page.next_token}) if page.next_token else []
        return [event.message for event in page.events] + rest


@asynccontextmanager
async def open_trail(directory):
    async with serving(directory) as service:
        await service.cluster.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level_of(__version__)))
        yield Trail(service)


@virtually
async def test_what_users_did_is_listed_once_and_kept_for_ninety_days(tmp_path, monkeypatch):
    monkeypatch.setattr(audit_trail, "PAGE_SIZE", 2)
    async with open_trail(tmp_path) as trail:
        await trail.record("automatic", actor="")
        for message in "abc":
            await trail.record(message)
        await trail.lead()
        trail.service.clock.ahead_ms = 89 * DAY_MS
        await trail.record("d")
        assert await trail.list_messages() == list("abcd")
        await trail.lead()
        await trail.expire_events()
        assert await trail.list_messages() == list("abcd")
        assert await trail.list_messages(since_ms=trail.service.clock.wall_ms() - DAY_MS) == ["d"]
        trail.service.clock.ahead_ms = 91 * DAY_MS
        await trail.lead()
        assert await trail.list_messages() == ["d"]


@virtually
async def test_a_clock_that_is_far_ahead_does_not_erase_the_trail(tmp_path):
    async with open_trail(tmp_path) as trail:
        for day in (0, 10, 20):
            trail.service.clock.ahead_ms = day * DAY_MS
            await trail.record(f"day {day}")
        await trail.lead()
        await trail.expire_events()
        trail.service.clock.ahead_ms = 999 * DAY_MS
        await trail.lead()
        assert await trail.list_messages() == ["day 10", "day 20"]


@virtually
async def test_a_flood_stays_within_the_limit_and_displaces_only_its_own_entries(tmp_path):
    async with open_trail(tmp_path) as trail:
        await trail.record("a shell")
        for number in range(300):
            await trail.record(f"denial {number}", actor="", kind="AccessRefused")
        await trail.lead()
        await trail.expire_events()
        stored = (await trail.cluster.store.read_page(PREFIX)).kvs
        assert sum(len(entry.key) + len(entry.value) for entry in stored) <= QUOTA_BYTES / 50
        messages = await trail.list_messages()
        assert (messages[0], messages[-1]) == ("a shell", "denial 299")


@virtually
async def test_a_bound_user_sees_only_the_own_namespaces_including_deleted_tasks(tmp_path):
    async with open_trail(tmp_path) as trail:
        (key, task), _ = build_running_task("web")
        await trail.cluster.put(key, task)
        for subject in ("task/t1", "volume/other/data", "cluster"):
            await trail.record(subject, subject=subject)
        await trail.lead()
        await trail.delete(key)
        assert await trail.list_messages(namespace="other") == ["volume/other/data"]
        set_current_caller(AuthenticatedCaller(Caller("developer", Role.VIEWER, namespaces=("default",)), None))
        assert await trail.list_messages() == ["task/t1"]
        assert await trail.list_messages(namespace="other") == []


@virtually
async def test_an_enrollment_is_audited_although_its_caller_has_no_identity_yet(tmp_path):
    async with open_trail(tmp_path) as trail:
        await trail.record("with token t", actor="", kind="Enrolled", subject="person/developer")
        await trail.lead()
        await trail.expire_events()
        assert await trail.list_messages() == ["with token t"]
