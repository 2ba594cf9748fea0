"""An agent keeps the images and folders of its standbys, and reports failed downloads."""

import asyncio
from pathlib import Path

from cloudless.agent.state.registry_logins import RegistryLogins
from cloudless.agent.tasks.images.standby_downloader import CHECK_PERIOD_S, StandbyDownloader
from cloudless.core.model import ImagePullPolicy
from cloudless.core.model.storage.standby_download import DownloadReport, StandbyDownload, redact_download_failure
from cloudless.errors import ImageMissing
from tests.harness.virtual_time import VirtualClock, virtually

IMAGE = StandbyDownload(namespace="shop", image="db:1", image_pull_policy=ImagePullPolicy.ALWAYS)


class Node:
    """The Docker engine, the artifact store and the disk of a node."""

    name = "docker"

    def __init__(self, *downloads, error=None, shortage=""):
        self.pulls, self.artifacts, self.error, self.shortage = [], set(), error, shortage
        logins = RegistryLogins(Path("/nonexistent"))
        self.downloader = StandbyDownloader([self], self, logins, VirtualClock(), self.check_disk, lambda: None)
        self.downloader.update(downloads)

    async def prepare(self, request):
        if self.error:
            raise self.error
        self.pulls.append(request.spec.image_pull_policy)

    async def ensure(self, namespace, digest, on_progress):
        self.artifacts.add((namespace, digest))

    async def check_disk(self):
        return self.shortage


@virtually
async def test_an_image_is_pulled_once_and_then_checked_while_it_is_listed():
    node = Node(IMAGE, StandbyDownload(namespace="shop", folder="conf", digest="d1"))
    assert node.downloader.is_downloading()
    await asyncio.sleep(1)
    assert not node.downloader.is_downloading()
    node.downloader.update([IMAGE])
    await asyncio.sleep(CHECK_PERIOD_S)
    node.downloader.update([])
    await asyncio.sleep(2 * CHECK_PERIOD_S)
    assert node.pulls == [ImagePullPolicy.ALWAYS, ImagePullPolicy.IF_NOT_PRESENT]
    assert node.artifacts == {("shop", "d1")}


@virtually
async def test_a_failure_is_a_warning_until_a_retry_succeeds():
    node = Node(IMAGE, error=ImageMissing("access denied"))
    await asyncio.sleep(1)
    (condition,) = node.downloader.list_conditions()
    assert condition.warning
    assert not node.downloader.is_downloading()
    assert condition.message == "cannot download image db:1 for a standby or a move in namespace shop: access denied"
    assert node.downloader.build_report() == DownloadReport(errors={IMAGE.key: "access denied"})
    assert "shop" not in redact_download_failure(condition).message
    node.error = None
    await asyncio.sleep(CHECK_PERIOD_S)
    assert not node.downloader.list_conditions()
    node.downloader.update([])


@virtually
async def test_nothing_is_downloaded_to_a_full_disk():
    node = Node(IMAGE, shortage="the disk is full")
    await asyncio.sleep(CHECK_PERIOD_S)
    assert not node.pulls
    assert "the disk is full" in node.downloader.list_conditions()[0].message
    node.downloader.update([])
    assert not node.downloader.list_conditions()


@virtually
async def test_the_report_lists_a_download_only_while_the_node_has_it():
    node = Node(IMAGE)
    assert node.downloader.build_report() == DownloadReport()
    await asyncio.sleep(1)
    assert node.downloader.build_report() == DownloadReport(completed=(IMAGE.key,))
    node.error = ImageMissing("not found")
    await asyncio.sleep(CHECK_PERIOD_S)
    assert node.downloader.build_report() == DownloadReport(errors={IMAGE.key: "not found"})
    node.error = None
    await asyncio.sleep(CHECK_PERIOD_S)
    assert node.downloader.build_report() == DownloadReport(completed=(IMAGE.key,))
    node.downloader.update([])
    assert node.downloader.build_report() == DownloadReport()
