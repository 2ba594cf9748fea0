"""The daily image check announces each digest once."""

import pytest

from cloudless.coordinator.monitoring.notifications import image_check
from cloudless.core.model import NotificationStatus
from cloudless.core.monitoring.notifications import image_summary
from cloudless.core.registry_images.deployed_images import DeployedImage, ImageState, TagCheck
from cloudless.errors import Unavailable
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.monitoring.notifications.cluster import NotifyingCluster, notifying

DAY_S = 600
ONE, TWO = "1 image update is available", "2 image updates are available"


def build_image(digest, name="web:1"):
    state = {"": ImageState.UNKNOWN, "old": ImageState.CURRENT}.get(digest, ImageState.OUTDATED)
    return DeployedImage("shop", name, state, "old", check=TagCheck(digest=digest))


def test_unchanged_news_are_not_repeated_and_a_lasting_failure_is_reported_once():
    status, titles = NotificationStatus(), {}
    for day, digest in enumerate(("old", "a", "a", "", "a", "old", "a", "b", "", "", "", "b")):
        message, status = image_summary.plan_summary(status, [build_image(digest)], "origin", day)
        if message is not None:
            titles[day] = message.title.removeprefix("cloudless: ")
            assert ("cloudless image update web:1 -n shop" in message.body) == bool(digest)
    assert titles == {1: ONE, 7: ONE, 9: "Cannot check 1 image for updates"}


@pytest.mark.extended
@virtually
async def test_one_summary_is_sent_across_leader_changes_and_failed_deliveries(tmp_path, monkeypatch):
    monkeypatch.setattr(image_summary, "PERIOD_MS", 1000 * DAY_S)
    monkeypatch.setattr(image_check, "RETRY_S", DAY_S / 4)
    async with notifying(tmp_path, "pager") as cluster:
        cluster.observe(leader_id="h1")
        cluster.images = [build_image("a"), build_image("a", "db:1")]
        await cluster.settle()
        assert cluster.image_checks == 0
        await cluster.add("chat", image_updates=True)
        for leader in ("h1", "h2", "h3"):
            cluster.observe(leader_id=leader)
            await cluster.settle()
        assert (cluster.received, cluster.image_checks) == ({"chat": [TWO]}, 1)
        await CLOCK.sleep(DAY_S)
        assert (cluster.received, cluster.image_checks) == ({"chat": [TWO]}, 2)

        cluster.images[0], cluster.hanging = build_image("b"), {"chat"}
        await CLOCK.sleep(DAY_S)
        cluster.hanging.clear()
        cluster.observe(leader_id="h1")
        await cluster.settle()
        assert [title for title in cluster.received["chat"] if "image" in title] == [TWO, ONE]


@virtually
async def test_a_slow_registry_does_not_delay_an_outage(tmp_path):
    async with notifying(tmp_path) as cluster:
        cluster.image_check_s = DAY_S
        await cluster.add("chat", image_updates=True)
        cluster.shop.cut_power("h1")
        await cluster.settle()
        assert (len(cluster.received["chat"]), cluster.image_checks) == (1, 1)


@virtually
async def test_a_rejected_summary_does_not_flood_the_destination(tmp_path, monkeypatch):
    async def reject_summary(self, url, message):
        if ONE in message.title:
            raise Unavailable("the message is too long")
        self.received[url].append(message.title)

    monkeypatch.setattr(NotifyingCluster, "_deliver", reject_summary)
    async with notifying(tmp_path) as cluster:
        cluster.images = [build_image("a")]
        await cluster.add("chat", image_updates=True)
        await CLOCK.sleep(DAY_S)
        assert (len(cluster.received["chat"]), cluster.image_checks) == (1, 1)


@virtually
async def test_an_exception_in_the_check_does_not_stop_notifications(tmp_path):
    async with notifying(tmp_path) as cluster:
        cluster.images = [None]
        await cluster.add("chat", image_updates=True)
        await cluster.settle()
        cluster.shop.cut_power("h1")
        await cluster.settle()
        assert (len(cluster.received["chat"]), cluster.image_checks) == (1, 1)
