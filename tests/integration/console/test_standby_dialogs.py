"""Protect, revert, drain and fail over a volume in Chromium, with two agents on Btrfs."""

import pytest

from cloudless.adapters.btrfs.support import check_pool_support
from cloudless.client.transport.rpc_catalog import GET_VOLUME
from cloudless.rpc.v1.volume_pb2 import GetVolumeRequest
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, move_agents_to, start_cluster, wait_for_pools
from tests.integration.console.dialog_steps import click, close_after, submit, wait_for_text
from tests.integration.console_page import console, go, open_page
from tests.processes.capture.node import mounted_filesystem

pytestmark = [pytest.mark.integration, pytest.mark.root]

VOLUME = "db.data.0"


@pytest.fixture
def cluster(tmp_path):
    if reason := check_pool_support(tmp_path):
        pytest.skip(reason)
    spec = ClusterSpec(coordinators=1, agents=("agent-1", "agent-2"))
    with mounted_filesystem(tmp_path, "btrfs", 8192) as disk, declare_cluster(spec, tmp_path) as cluster:
        move_agents_to(disk, cluster)
        start_cluster(cluster)
        wait_for_pools(cluster)
        yield cluster


@pytest.fixture
def page(cluster, browser):
    with console(cluster) as address:
        page = open_page(browser, address)
        yield page
        page.context.close()


def release(cluster, version):
    volumes = [{"name": "data", "mountPath": "/mnt", "persistent": True}]
    cluster.apply(manifest_of("db", env={"VERSION": version}, volumes=volumes, securityContext={"runAsNonRoot": False}))

    def is_running():
        return [(task.state, task.desired.spec.env["VERSION"]) for task in cluster.tasks("db")] == [
            ("RUNNING", version)
        ]

    cluster.until(is_running, f"version {version} runs")


def wait_for_standby(cluster):
    """Return the nodes of the primary and of the standby."""

    def read_volume():
        return cluster.call(GET_VOLUME, GetVolumeRequest(name=VOLUME)).volume

    cluster.until(lambda: read_volume().standby.state == "READY", "the standby is ready")
    volume = read_volume()
    return volume.node_id, volume.standby.node_id


def test_a_volume_is_protected_reverted_drained_and_failed_over(cluster, page):
    release(cluster, "1")
    go(page, f"volumes/default/{VOLUME}")
    click(page, "Add standby")
    submit(page, "Review changes")
    wait_for_text(page, "The worst case has no limit")
    submit(page, "Protect")
    close_after(page, "is ready")

    release(cluster, "2")
    page.reload()
    click(page, "Revert")
    wait_for_text(page, "will be undone")
    submit(page, "Revert")
    close_after(page, "The revert has completed")

    first, second = wait_for_standby(cluster)
    go(page, f"nodes/{first}")
    click(page, "Drain")
    wait_for_text(page, f"moves to {second}")
    wait_for_text(page, "Snapshots do not move")
    submit(page, "Drain")
    close_after(page, f"Node {first} is drained")
    must(run_cli(cluster, "node", "uncordon", first))
    assert wait_for_standby(cluster) == (second, first)

    cluster.kill(second)
    cluster.kill_tasks(second)
    go(page, f"volumes/default/{VOLUME}")
    click(page, "Fail over")
    wait_for_text(page, "will be lost")
    assert page.get_by_role("dialog").get_by_role("button", name="Fail over").is_disabled()
    page.get_by_label(f"Node {second} is powered off").check()
    submit(page, "Fail over")
    close_after(page, f"The failover has completed on node {first}")
    wait_for_text(page, "The data until the failover")
    wait_for_text(page, "It may have writes that are in no backup")
    click(page, "Acknowledge")
    submit(page, "Acknowledge")
    page.locator("main").get_by_text("The volume failed over").wait_for(state="detached")
    click(page, "Remove standby")
    submit(page, "Remove standby")
    wait_for_text(page, "This volume has no standby")
    assert page.complaints == []
