"""Use the terminal and the log viewer in Chromium, with real containers."""

import json
import re

import pytest
from playwright.sync_api import expect

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.page_audit import audit
from tests.integration.console.team import SHARED_CONSOLE_CLUSTER
from tests.integration.console_page import SHOWN_MS, go

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(SHARED_CONSOLE_CLUSTER)]
HOSTILE = "<img src=x onerror=alert(1)>"
IDLE = "trap 'exit 1' TERM; while true; do sleep 1 & wait; done"


def deploy(team, tmp_path, workload, script, replicas=1):
    namespace, name = workload.split("/")
    spec = {"executor": "docker", "image": IMAGE, "command": ["sh", "-c", f"{script}; {IDLE}"], "replicas": replicas}
    metadata = {"name": name, "namespace": namespace}
    path = tmp_path / f"{name}.yaml"
    path.write_text(json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec}))
    team.run(f"workload apply -f {path} --no-wait")


def see(locator, text):
    expect(locator).to_contain_text(text, timeout=SHOWN_MS)


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


@pytest.mark.usefixtures("terminal_bundle")
def test_the_terminal_and_single_commands(team, tmp_path):
    deploy(team, tmp_path, "terminal/web", "true")
    page = team.open_as("bob", "operator", "terminal", tmp_path, "workloads/terminal/web")
    page.get_by_role("link", name="Open terminal").click()
    status, screen = page.locator(".terminal-status"), page.frame_locator("iframe").locator(".xterm-rows")
    see(page.get_by_label("Container", exact=True), "web/0 on agent-1")
    task_id = page.get_by_label("Container", exact=True).input_value()

    def enter(command, expected):
        page.keyboard.insert_text(command)
        page.keyboard.press("Enter")
        see(screen, expected)

    click(page, "Connect")
    see(status, "Connected to")
    enter(f"seq 50000; printf '\\033[38;2;90;200;90m%s\\033[0m\\n' $((6*7))'{HOSTILE}'", f"42{HOSTILE}")
    page.set_viewport_size({"width": 600, "height": 800})
    page.wait_for_function("() => frames[0].terminal.cols < 80")
    size = page.evaluate("() => `${frames[0].terminal.rows} ${frames[0].terminal.cols}`")
    enter("echo size=$(stty size)", f"size={size}")
    enter("sleep 4711 & stty raw -echo; echo paste$((1+1)); head -c 700000 | wc -c | sed s/^/got/", "paste2")
    page.evaluate("() => frames[0].terminal.paste('x'.repeat(700000))")
    see(screen, "got700000")

    terminal_url = page.url
    for leave in (page.go_back, page.get_by_role("link", name="Logs", exact=True).click):
        leave()
        see(page.get_by_role("dialog"), "If you leave, its commands stop.")
        click(page, "Cancel")
        expect(page).to_have_url(terminal_url)
    assert "sleep 4711" in team.run(f"task exec {task_id} -- ps")

    screen.click(force=True)
    page.keyboard.press("Shift+Tab")
    expect(page.get_by_label("Screen reader support")).to_be_focused()
    page.keyboard.press("Shift+Tab")
    expect(page.get_by_role("button", name="Disconnect")).to_be_focused()
    page.keyboard.press("Enter")
    see(status, "Disconnected.")
    team.cluster.until(lambda: "sleep 4711" not in team.run(f"task exec {task_id} -- ps"), "the shell has stopped")

    click(page, "Connect")
    see(status, "Connected to")
    page.route("**/vendor/xterm.js", lambda route: route.fulfill(status=404))
    go(page, f"tasks/{task_id}")
    page.get_by_role("dialog").wait_for()
    assert audit(page, "leave the terminal") == []
    click(page, "Leave")
    page.get_by_role("link", name="Open terminal").click()
    see(page.locator("main"), "install npm")
    page.get_by_label("Command", exact=True).fill(f"echo $((6*7))'{HOSTILE}' >&2; exit 3")
    click(page, "Run")
    see(status, "exited with code 3")
    see(page.get_by_role("log"), f"42{HOSTILE}")
    events = page.evaluate("async () => (await (await import('./api.js')).get('/v1/events?namespace=terminal')).events")
    actors = [event["actor"] for event in events if "ran the program 'sh'" in event["message"]]
    assert actors == ["person/bob"] * 3
    assert page.complaints == []


def test_the_logs_of_a_project(team, tmp_path):
    deploy(team, tmp_path, "logged/db", f"echo 'Crash (é) {HOSTILE}' >&2; seq 2500")
    page = team.open_as("kim", "operator", "logged", tmp_path, "projects/logged/logs")
    logs, status, search = page.get_by_role("log"), page.locator(".log-status"), page.get_by_label("Search")
    see(logs, " 2500")
    see(status, "Earlier lines are not shown")
    deploy(team, tmp_path, "logged/web", "echo listening", replicas=2)
    see(logs, re.compile("listening.*listening"))

    search.fill("crash (é")
    see(status, "Following. 1 matching line.")
    see(logs, HOSTILE)
    task_id = logs.locator(".source").inner_text()
    signal = "async taskId => (await import('./api.js')).call('POST', '/v1/TaskService/SignalTask', "
    page.evaluate(signal + "{body: {taskId, signal: 'SIGKILL'}})", task_id)
    see(logs, "(attempt 2)")
    expect(search).to_be_focused()

    # The link restores the search. A stream that ends early is an error, and the retry repeats no line.
    page.route("**/v1/logs?*", lambda route: route.fulfill(body=""))
    page.reload()
    see(page.locator(".log-tab"), "the connection was lost")
    page.unroute("**/v1/logs?*")
    see(status, "Following. 2 matching lines.")

    deploy(team, tmp_path, "logged/db", "echo crash \\(é fixed")
    see(status, "3 matching lines.")
    page.get_by_label("Container", exact=True).select_option(task_id)
    see(status, "End of the logs. 2 matching lines.")
    page.get_by_label("Attempt").fill("1")
    see(status, "1 matching line.")
    search.fill("")
    see(status, "Earlier lines are not shown")
    with page.expect_download() as download:
        click(page, "Download")
    assert len(download.value.path().read_text().splitlines()) == 2501

    go(page, "projects/logged/logs?search=fixed&range=900")
    see(logs, "fixed")
    logs.locator("time.context").click()
    see(status, "1 line.")
    page.get_by_label("From", exact=True).fill("")
    page.get_by_label("To", exact=True).fill("2020-01-01T00:00")
    see(status, "No lines.")

    go(page, "workloads/logged/web")
    see(status, "Following. 2 lines.")
    read = "async path => (await import('./api.js')).get(path).catch(error => error.code)"
    for namespace in ("payroll", ""):
        assert page.evaluate(read, f"/v1/logs?namespace={namespace}&allWorkloads=true&history=true") == "denied"
    assert page.complaints == []
