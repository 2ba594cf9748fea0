"""Plans and log downloads while coordinators are distant, paused or frozen, through both kinds of console."""

import signal
from contextlib import contextmanager
from dataclasses import replace

import pytest

from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click
from tests.integration.console.published import PUBLISHED_CLUSTER
from tests.integration.console.slow_link import slow_link
from tests.integration.console_page import console, go, open_page

pytestmark = [pytest.mark.integration, pytest.mark.docker]
ONE = with_cluster(replace(PUBLISHED_CLUSTER, docker=False))
THREE = with_cluster(replace(PUBLISHED_CLUSTER, docker=False, coordinators=3))
with_both_sizes = pytest.mark.parametrize("size", [pytest.param(1, marks=ONE), pytest.param(3, marks=THREE)])
WORKLOAD, LOGS = "workloads/default/web", "projects/default/logs"
LINES = 2500
ROUND_TRIP_S = 1.6
"""Longer than the first health check of `cloudless console`, and than the page's first wait for a heartbeat."""
DETECTION_MS = 4500
"""Caddy's quick health check has failed after this time."""
PAUSE_MS = 12_500
"""Longer than Caddy's retries, and than the time after which `cloudless console` abandons a coordinator."""


@pytest.fixture(autouse=True)
def workload(cluster):
    cluster.apply(manifest_of("web", env={"MODE": "old"}, command=["sh", "-c", f"seq {LINES}; exec sleep 999"]))


@contextmanager
def frozen(cluster, *names):
    for name in names:
        cluster.signal(name, signal.SIGSTOP)
    try:
        yield
    finally:
        for name in names:
            cluster.signal(name, signal.SIGCONT)


def edit_variable(page):
    click(page, "Variables")
    page.get_by_label("Value of MODE").fill("new")


def read_dialog(page, selector):
    """Return the dialog's text as soon as it has the selected element or an error."""
    page.wait_for_selector(f"dialog :is({selector}, .notice.bad)")
    return page.get_by_role("dialog").inner_text()


def open_logs(page):
    go(page, LOGS)
    page.get_by_role("log").get_by_text(str(LINES), exact=True).wait_for()


def start_download(page):
    page.downloads = []
    page.on("download", lambda download: page.downloads.append(download))
    click(page, "Download")


def read_download(page):
    page.get_by_role("button", name="Download", exact=True).wait_for()
    assert page.get_by_text("could not be downloaded").all_inner_texts() == []
    download = page.downloads[0] if page.downloads else page.wait_for_event("download")
    return [int(line.split()[-1]) for line in download.path().read_text().splitlines()]


@with_both_sizes
def test_distant_coordinators_give_slow_answers(team, size):
    links = [team.stack.enter_context(slow_link(process.address("http"))) for process in team.cluster.coordinators]
    address = team.stack.enter_context(console(team.cluster, http_addresses=[link.address for link in links]))
    editor, viewer = open_page(team.browser, address, WORKLOAD), open_page(team.browser, address)
    team.stack.callback(editor.context.close)
    team.stack.callback(viewer.context.close)
    edit_variable(editor)
    open_logs(viewer)

    for link in links:
        link.round_trip_s = ROUND_TRIP_S
    start_download(viewer)
    click(editor, "Review changes")

    assert "Apply" in read_dialog(editor, "[data-step=plan]")
    assert read_download(viewer) == list(range(1, LINES + 1))
    with viewer.expect_response("**/v1/watch?*"):
        viewer.reload()
    viewer.wait_for_selector("#link[data-phase=live]")


@with_both_sizes
def test_paused_coordinators_give_slow_answers(published, size):
    cluster = published.cluster
    editors = [published.open(WORKLOAD), published.sign_in(route=WORKLOAD)]
    reader, viewer = published.open(WORKLOAD), published.sign_in()
    for editor in editors:
        edit_variable(editor)
    reader.get_by_role("button", name="Variables").wait_for()
    open_logs(viewer)

    with frozen(cluster, *(process.name for process in cluster.coordinators)):
        viewer.wait_for_timeout(DETECTION_MS)
        for editor in editors:
            click(editor, "Review changes")
        start_download(viewer)
        click(reader, "Variables")
        viewer.wait_for_timeout(PAUSE_MS)

    dialogs = [read_dialog(editor, "[data-step=plan]") for editor in editors]
    dialogs.append(read_dialog(reader, "[data-step=form]"))
    assert ["Apply" in dialogs[0], "Apply" in dialogs[1], "Add variable" in dialogs[2]] == [True] * 3, dialogs
    assert read_download(viewer) == list(range(1, LINES + 1))


@THREE
def test_a_plan_and_a_download_move_from_a_frozen_coordinator_to_another(published):
    cluster = published.cluster
    names = [process.name for process in sorted(cluster.coordinators, key=lambda process: process.address("http"))]
    address = published.stack.enter_context(console(cluster, *names))
    editors = [open_page(published.browser, address, WORKLOAD), published.sign_in(route=WORKLOAD)]
    viewers = [open_page(published.browser, address), published.sign_in()]
    for editor, viewer in zip(editors, viewers, strict=True):
        published.stack.callback(editor.context.close)
        published.stack.callback(viewer.context.close)
        edit_variable(editor)
        open_logs(viewer)

    with frozen(cluster, names[0]):
        for editor, viewer in zip(editors, viewers, strict=True):
            click(editor, "Review changes")
            start_download(viewer)
        dialogs = [read_dialog(editor, "[data-step=plan]") for editor in editors]
        assert ["Apply" in dialog for dialog in dialogs] == [True, True], dialogs
        for viewer in viewers:
            assert read_download(viewer) == list(range(1, LINES + 1))
