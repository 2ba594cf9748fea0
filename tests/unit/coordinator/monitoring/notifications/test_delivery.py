"""Each destination receives each failure once, whatever happens to the leader, the store or other destinations."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import BackupStatus, ClusterRecord, NotificationStatus, TaskState
from cloudless.core.monitoring.notifications.destinations import status_of
from cloudless.core.monitoring.notifications.planner import DELAY_S
from cloudless.ports import Delete, Txn
from tests.harness.faulty_store import ANSWER_LOST, always
from tests.harness.virtual_time import eventually, virtually
from tests.notification_receivers import Mailbox, Webhook
from tests.unit.coordinator.identity.serving import CLUSTER_ID
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.monitoring.notifications.cluster import notifying
from tests.unit.core.monitoring.problems.shop import HEALTHY, NOW_MS

OFFLINE, RESOLVED = "Critical: node h1 is offline", "Resolved: node h1 is offline"


def list_labels(titles):
    return [title.partition(":")[0] for title in titles]


@pytest.mark.extended
@virtually
async def test_a_power_cut_sends_one_notification_and_one_all_clear_to_a_webhook_and_a_mail_server(tmp_path):
    with Webhook() as webhook, Mailbox() as mailbox:
        async with notifying(tmp_path) as cluster:
            shop = cluster.shop
            backup = BackupStatus(
                last_success_at_ms=NOW_MS, last_name="backup", last_coordinator_id="h1", last_target="/backups"
            )
            shop.cluster.put(keys.backup_status(), backup)
            cluster.observe(leader_id="h1")
            await cluster.add("hook", webhook.url)
            await cluster.add("mail", mailbox.url)
            await CLOCK.sleep(10)

            await cluster.stop("h1")
            cluster.observe(leader_id="")
            shop.report("redis", TaskState.RUNNING, ready=False, ready_since_ms=NOW_MS)  # it needs the database
            await CLOCK.sleep(6)
            cluster.observe(leader_id="h3")
            await CLOCK.sleep(20)
            shop.cut_power("h1")
            await CLOCK.sleep(400)

            cluster.start("h1")
            cluster.observe(leader_id="h1")
            shop.cluster.set_reachable("h1", True, NOW_MS)
            shop.set_condition("h1", "runtime-down", "Docker is starting")
            await CLOCK.sleep(80)
            shop.update_node("h1", conditions=())
            shop.report("db", TaskState.RUNNING, ready=False, ready_since_ms=NOW_MS)
            await cluster.settle()
            assert len(webhook.messages) == 1
            for name in ("db", "redis"):
                shop.report(name, TaskState.RUNNING, ready=True)
            await cluster.settle()
    assert [message["type"] for message in webhook.messages] == ["failure", "success"]
    for receiver in (webhook, mailbox):
        assert receiver.titles == [f"cloudless: {OFFLINE}", f"cloudless: {RESOLVED}"]
        for text in (
            "shop/db is waiting",
            "shop/redis",
            "coordinator h1 does not respond",
            "backup of the cluster state",
        ):
            assert text in receiver.messages[0]["message"]


@virtually
async def test_restarts_and_lost_responses_of_the_store_repeat_nothing(tmp_path):
    async with notifying(tmp_path, "ops") as cluster:
        cluster.stores["h2"].choose = always(ANSWER_LOST)
        cluster.shop.cut_power("h1")
        await cluster.record_event("VolumeReplaced")
        await cluster.settle()
        await cluster.stop("h3")
        cluster.start("h3")
        cluster.observe(leader_id="h3")
        await cluster.settle()
        assert cluster.received["ops"] == [f"{OFFLINE} (and 1 more)"]


@pytest.mark.extended
@virtually
async def test_a_hanging_destination_is_reported_to_the_others_and_catches_up(tmp_path):
    async with notifying(tmp_path, "broken", "ops") as cluster:
        cluster.hanging.add("broken")
        cluster.shop.cut_power("h1")
        await eventually(lambda: cluster.received["ops"], within_s=DELAY_S + 15)
        await cluster.settle()
        cluster.hanging.clear()
        await cluster.settle()
        await cluster.settle()
        failure = "cannot send to the notification destination broken: timed out"
        assert cluster.received == {"ops": [OFFLINE, f"Error: {failure}", f"Resolved: {failure}"], "broken": [OFFLINE]}


@virtually
async def test_an_undelivered_event_survives_its_expiry_and_a_leader_change(tmp_path):
    async with notifying(tmp_path, "ops") as cluster:
        cluster.hanging.add("ops")
        await cluster.record_event("VolumePurged")
        await cluster.record_event("VolumeMoved")
        await cluster.settle()
        await cluster.memory.txn(Txn(then=(Delete(keys.event("VolumePurged")),)), timeout_s=1)
        cluster.observe(leader_id="h3")
        cluster.hanging.clear()
        await cluster.settle()
        (title,) = cluster.received["ops"]
        assert title.startswith("Event: volume purged: volume/shop/cache")
        assert title.endswith("gone")
        status = status_of(cluster.service.view, "ops")
        assert (status.pending_events, status.event_ids, status.last_error) == ((), (), "")


@virtually
async def test_the_last_coordinator_reports_the_lost_quorum_and_the_next_leader_sends_the_all_clear(tmp_path):
    async with notifying(tmp_path, "ops") as cluster:
        await cluster.stop("h1")
        await cluster.settle()
        await cluster.stop("h2")
        cluster.observe(leader_id="")
        cluster.stores["h3"].cut = True
        await cluster.settle()
        assert "there is no leader: 1 of 3 voters" in cluster.received["ops"][-1]
        cluster.stores["h3"].cut = False
        cluster.start("h1")
        cluster.start("h2")
        cluster.observe(leader_id="h1")
        await cluster.settle()
        assert list_labels(cluster.received["ops"]) == ["Error", "Critical", "Resolved"]
        assert cluster.received["ops"][-1].endswith("(and 2 more)")


@pytest.mark.parametrize("leader_id", ["h2", ""])
@virtually
async def test_a_full_store_is_reported_once(tmp_path, leader_id):
    async with notifying(tmp_path, "ops") as cluster:
        cluster.memory.full = True
        cluster.observe(leader_id=leader_id, space_shortage="etcd is full")
        await cluster.settle()
        cluster.memory.full = False
        cluster.observe(leader_id="h3", space_shortage="")
        await cluster.settle()
        assert list_labels(cluster.received["ops"]) == ["Critical", "Resolved"]


@virtually
async def test_a_coordinator_whose_own_etcd_member_has_failed_does_not_report_a_missing_leader(tmp_path):
    async with notifying(tmp_path, "ops") as cluster:
        cluster.observe(health_problems={"h1": "has no working etcd member"})
        cluster.own_observations["h1"] = replace(cluster.shop.observed, leader_id="")
        await cluster.settle()
        assert cluster.received["ops"] == ["Error: h1 has no working etcd member"]


@virtually
async def test_a_coordinator_that_was_offline_sends_no_late_alarm(tmp_path):
    async with notifying(tmp_path, "ops") as cluster:
        cluster.own_observations["h1"] = replace(HEALTHY, leader_id="", responding=frozenset({"h1"}))
        cluster.hanging.add("ops")
        await cluster.settle()
        cluster.own_observations.clear()
        cluster.hanging.clear()
        await cluster.settle()
        assert cluster.received == {}


@virtually
async def test_only_a_leader_sends_heartbeats(tmp_path):
    async with notifying(tmp_path) as cluster:
        await cluster.add("alive", heartbeat=True)
        await cluster.settle()
        assert cluster.received["alive"] == ["heartbeat"] * 2
        cluster.observe(leader_id="")
        await cluster.settle()
        assert cluster.received["alive"] == ["heartbeat"] * 2


@virtually
async def test_a_recovered_cluster_notifies_until_it_is_resumed_and_only_then_sends_heartbeats(tmp_path):
    paused = "the recovery is not finished: backups, schedules, heartbeats and DNS updates are paused"
    record = ClusterRecord(id=CLUSTER_ID, automation_paused=True)
    async with notifying(tmp_path, "ops") as cluster:
        await cluster.service.cluster.put(keys.CLUSTER, record)
        cluster.shop.cluster.put(keys.CLUSTER, record)
        await cluster.add("alive", heartbeat=True)
        await cluster.settle()
        assert cluster.received == {"ops": [f"Warning: {paused}"]}
        await cluster.service.cluster.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID))
        cluster.shop.cluster.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID))
        await cluster.settle()
        assert cluster.received["ops"][1:] == [f"Resolved: {paused}"]
        assert cluster.received["alive"]


@virtually
async def test_a_drill_sends_nothing(tmp_path):
    async with notifying(tmp_path, "ops") as cluster:
        drill = ClusterRecord(id=CLUSTER_ID, automation_paused=True, drill=True)
        await cluster.service.cluster.put(keys.CLUSTER, drill)
        await cluster.add("alive", heartbeat=True)
        cluster.shop.cut_power("h1")
        await cluster.settle()
        assert cluster.received == {}
        await cluster.service.cluster.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID))
        await cluster.settle()
        assert cluster.received["ops"] == [OFFLINE]


@virtually
async def test_a_destination_that_is_deleted_during_a_delivery_leaves_no_status(tmp_path):
    async with notifying(tmp_path, "ops") as cluster:
        cluster.hanging.add("ops")
        cluster.shop.cut_power("h1")
        await CLOCK.sleep(DELAY_S + 20)
        await cluster.memory.txn(Txn(then=(Delete(keys.notification_destination("ops")),)), timeout_s=1)
        await cluster.settle()
        assert not cluster.service.view.entries_of(NotificationStatus)


@virtually
async def test_a_leader_that_keeps_changing_does_not_silence_the_notifications(tmp_path):
    async with notifying(tmp_path, "ops") as cluster:
        cluster.shop.cut_power("h1")
        for leader_id in ("h2", "h3") * 5:
            cluster.observe(leader_id=leader_id)
            await CLOCK.sleep(23)
        assert cluster.received["ops"] == [OFFLINE]
