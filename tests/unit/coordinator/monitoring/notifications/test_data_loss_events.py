"""An event that discards data is committed with its change, and is kept until every destination has queued it."""

from types import SimpleNamespace

from cloudless.coordinator.controllers.event_messages import describe_transition
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.model import EventRecord, NotificationDestination, NotificationStatus
from cloudless.core.orchestration.task_reaper import DATA_LOSS_RETENTION_MS, plan_event_reap
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.volumes.displacement_events import add_displacement_events
from tests.harness.faulty_store import ANSWER_LOST, script
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import serving
from tests.unit.coordinator.leading import leading
from tests.unit.core.backups.restores.restores import NAME, RestoreStage


@virtually
async def test_a_restore_and_its_event_are_one_transaction():
    stage, key = RestoreStage.backed_up(), keys.volume("default", NAME)
    stage.request()
    async with leading() as cluster:
        await cluster.put(key, stage.volume(NAME))
        await cluster.replica.linearize(timeout_s=60)
        stage.finish()
        view = cluster.replica.machine
        unchanged = Precondition(key, view.mod_revision(key))
        switch = Change(puts=(PutRecord(key, stage.volume(NAME)),), preconditions=(unchanged,))
        cluster.store.choose = script(ANSWER_LOST)
        for _ in range(2):
            await commit_changes(cluster.committer, cluster.replica, [switch])
        (event,) = view.events.values()
        assert (event.kind, event.subject) == ("VolumeRestored", f"volume/default/{NAME}")
        assert view.mod_revision(keys.event(event.id)) == view.mod_revision(key)


@virtually
async def test_only_other_events_expire_with_a_lease(tmp_path):
    async with serving(tmp_path) as service:
        lease_id = await service.access._leases.events.current()
        puts = [service.access.event(kind, "volume/shop/db", "") for kind in ("VolumeDeleted", "VolumeMoving")]
        assert [put.lease_id for put in puts] == [0, lease_id]


def test_neither_time_nor_other_events_remove_an_event_that_a_destination_has_not_queued():
    cluster = RestoreStage().cluster
    for event_id, kind in (("1", "VolumeReplaced"), ("2", "TaskCreated"), ("3", "TaskCreated")):
        cluster.put(keys.event(event_id), EventRecord(id=event_id, at_ms=0, kind=kind, subject="", message=""))
    cluster.put(keys.notification_destination("alive"), NotificationDestination(name="alive", heartbeat=True))
    cluster.put(keys.notification_destination("ops"), NotificationDestination(name="ops"))
    cluster.put(keys.notification_status("ops"), NotificationStatus())

    def list_deleted(now_ms, keep):
        return [key for change in plan_event_reap(cluster.machine, now_ms, keep) for key in change.deletes]

    assert list_deleted(DATA_LOSS_RETENTION_MS + 1, keep=2) == [keys.event("2")]
    cluster.put(keys.notification_status("ops"), NotificationStatus(event_ids=("1",)))
    assert list_deleted(DATA_LOSS_RETENTION_MS, keep=3) == []
    assert list_deleted(DATA_LOSS_RETENTION_MS + 1, keep=3) == [keys.event("1")]


def test_a_restore_as_a_new_volume_is_an_ordinary_event():
    stage, key = RestoreStage.backed_up(), keys.volume("default", "copy")
    stage.request(new_name="copy")
    before = stage.volume("copy")
    stage.advance()
    stage.finish()
    after = stage.volume("copy")
    ((kind, *_),) = describe_transition(SimpleNamespace(before=before, after=after))
    assert kind == "VolumeCreatedFromBackup"
    stage.cluster.put(key, before)
    switch = Change(puts=(PutRecord(key, after),))
    assert add_displacement_events(stage.view, switch, 5) == switch
