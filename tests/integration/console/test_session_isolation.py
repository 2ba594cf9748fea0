"""A session on the published console is useless to other origins, and loses its connections when it ends."""

import pytest

from cloudless.core.network.proxy.config import HEALTH_PATH
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.published import HOST, PUBLISHED_CLUSTER

pytestmark = [pytest.mark.integration, with_cluster(PUBLISHED_CLUSTER)]

RESTART_PATH = "/v1/workloads/default/app/restart"
OPEN_TERMINAL = """([origin, taskId]) => new Promise((resolve) => {
  const socket = new WebSocket(`${origin.replace("https", "wss")}/v1/exec`, "cloudless.v1");
  const command = ["sh", "-c", "echo $$; exec cat"];
  window.socket = socket;
  socket.onopen = () => socket.send(JSON.stringify({ start: { taskId, command, stdin: true } }));
  socket.onmessage = ({ data }) => JSON.parse(data).output && resolve(Number(atob(JSON.parse(data).output.data)));
  socket.onclose = () => resolve(null);
})"""
OPEN_STREAMS = """async () => {
  window.openStreams = 0;
  for (const path of ["/v1/watch?kinds=workload", "/v1/workloads/default/app/logs?follow=true"]) {
    const response = await fetch(path);
    if (!response.ok) throw new Error(await response.text());
    window.openStreams++;
    response.text().catch(() => {}).then(() => window.openStreams--);
  }
}"""
FETCH = "([url, options]) => fetch(url, { credentials: 'include', ...options }).then((r) => r.status, () => 'blocked')"
SUBMIT_FORM = """(action) => {
  const form = Object.assign(document.createElement("form"), { action, method: "post", enctype: "text/plain" });
  document.body.append(form);
  form.submit();
}"""


@pytest.fixture
def team(published):
    published.sibling_origin = published.deploy_sibling()
    published.task_id = published.cluster.tasks("app")[0].desired.id
    return published


def open_tab(page, url):
    tab = page.context.new_page()
    tab.goto(url)
    return tab


def open_connections(team, page):
    """Open a terminal and two streams in a tab without the console's scripts, so that only the server can end them."""
    tab = open_tab(page, team.origin + HEALTH_PATH)
    tab.evaluate(OPEN_STREAMS)
    pid = tab.evaluate(OPEN_TERMINAL, [team.origin, team.task_id])
    assert pid
    return tab, pid


def wait_until_disconnected(team, tab, pid):
    team.cluster.until(lambda: tab.evaluate("[socket.readyState, openStreams]") == [3, 0], "all connections are closed")
    check = f"task exec {team.task_id} -- sh -c 'kill -0 {pid} || echo gone'"
    team.cluster.until(lambda: "gone" in team.run(check), "the terminal's process has exited")


def test_other_origins_cannot_use_a_session(team):
    page = team.sign_in()
    other_port = f"http://{HOST}:{team.proxy.http_port}{HEALTH_PATH}"
    for url in (team.sibling_origin, other_port, f"http://other.localhost:{team.proxy.http_port}"):
        tab = open_tab(page, url)
        with tab.expect_console_message(lambda message: "WebSocket" in message.text and "code: 403" in message.text):
            assert tab.evaluate(OPEN_TERMINAL, [team.origin, team.task_id]) is None
        assert tab.evaluate("document.cookie") == ""
        assert tab.evaluate(FETCH, [f"{team.origin}/v1/whoami", {}]) == "blocked"
        assert tab.evaluate(FETCH, [f"{team.origin}/v1/workloads/default/app", {"method": "DELETE"}]) == "blocked"
        for path in (RESTART_PATH, "/auth/sign-out"):
            tab.evaluate(FETCH, [team.origin + path, {"method": "POST", "mode": "no-cors"}])
        tab.evaluate("document.cookie = '__Host-cloudless-session=x; Domain=team.localhost; Path=/; Secure'")
        with tab.expect_response(team.origin + RESTART_PATH) as submitted:
            tab.evaluate(SUBMIT_FORM, team.origin + RESTART_PATH)
        assert submitted.value.status == 403
        # A sibling is the same site, so the browser does send the cookie, and only the server protects the session.
        assert url != team.sibling_origin or "cloudless-session" in submitted.value.request.header_value("cookie")

    assert page.evaluate(FETCH, ["/v1/whoami", {}]) == 200
    assert [task.desired.id for task in team.cluster.tasks("app")] == [team.task_id]
    assert "frame-ancestors 'none'" in team.request("GET", "/console/").headers["Content-Security-Policy"]

    # Even the RPCs that need no certificate on the private port require a session.
    for headers in ({}, {"Connection": "Cloudless-Console-Client"}, {"Cloudless-Console-Client": ""}):
        for path in ("/v1/IdentityService/GetCa", "/v1/IdentityService/Enrol", RESTART_PATH):
            response = team.request("POST", path, {"Origin": team.origin, **headers}, {})
            assert (response.status, "not signed in" in response.text) == (401, True)


def test_revoking_and_unpublishing_close_terminals_and_streams(team):
    admin, colleague = team.sign_in(), team.sign_in("kim --role operator --all-namespaces")
    admin_tab, admin_pid = open_connections(team, admin)
    colleague_tab, colleague_pid = open_connections(team, colleague)
    session_id = colleague.evaluate("async () => (await (await fetch('/v1/whoami')).json()).sessionId")

    assert admin.evaluate(FETCH, [f"/v1/console/sessions/{session_id}", {"method": "DELETE"}]) == 200
    wait_until_disconnected(team, colleague_tab, colleague_pid)
    assert colleague_tab.evaluate(OPEN_TERMINAL, [team.origin, team.task_id]) is None
    colleague.wait_for_url("**/sign-in*")
    assert admin_tab.evaluate("[socket.readyState, openStreams]") == [1, 2]

    team.run("console unpublish")
    wait_until_disconnected(team, admin_tab, admin_pid)
    team.cluster.until(lambda: team.proxy.find_status(HOST, team.root_pem) is None, "the proxy has dropped the key")
    team.run(f"console publish {HOST}")
    team.cluster.until(lambda: admin_tab.evaluate(FETCH, ["/v1/whoami", {}]) == 401, "the old session is rejected")
