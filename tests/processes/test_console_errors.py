"""The console's page when something goes wrong or changes under it, before a coordinator that is made up."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.integration.console_crowd import TASKS, crowd
from tests.integration.console_page import SHOWN_MS, chromium, count_thread_time, go, open_page

pytestmark = pytest.mark.integration
FEW = 20
REFUSED = json.dumps({"detail": "somebody else was faster", "code": "conflict"})
# What a screen reader is told is replaced by the next thing it is told.
KEEP_ANNOUNCED = """() => {
  const said = document.querySelector('#say');
  window.announced = [];
  new MutationObserver(() => announced.push(said.textContent)).observe(said, {childList: true});
}"""
OPEN_PLAN = """async () => {
  const {openChangeDialog} = await import('/console/changes/change_dialog.js');
  const request = {path: '/v1/change', body: {}, revision: 7};
  const showResult = () => ({element: 'Done', end: () => { window.resultEnded = true; }});
  await openChangeDialog({title: 'Test', loadPlan: () => ({request, verb: 'Delete', typedName: 'web', showResult})});
}"""
ELEMENTS_MAX = 5000
WORK_MAX = 5.0
"""What keeping a view up to date for half a second may cost the page's thread, in multiples of `SORT_ALL`; both in
processor time."""
WINDOWS = 5
"""Of so many half seconds the cheapest counts: a browser also builds the view, compiles and collects garbage."""
SORT_ALL = """count => {
  const all = Array.from({length: count}, (_, at) => ({id: `task-${at}`, state: at % 7, env: {a: 'value', b: at}}));
  for (let round = 0; round < 3; round++)
    JSON.parse(JSON.stringify(all)).sort((a, b) => a.state - b.state || (a.id < b.id ? -1 : 1));
}"""


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with chromium() as browser:
        yield browser


def open_cordon(page: Any) -> None:
    page.locator("[data-action=cordon]").click()
    page.wait_for_selector("dialog[open] form")


def wait_for_requests(page: Any, held: list[Any], count: int) -> None:
    deadline = time.monotonic() + SHOWN_MS / 1000
    while len(held) < count and time.monotonic() < deadline:
        page.evaluate("new Promise(requestAnimationFrame)")
    assert len(held) == count


def test_a_dismissed_dialog_reports_its_failure_and_closes_no_other_dialog(browser: Any) -> None:
    with crowd(tasks_count=FEW) as (_, address):
        page = open_page(browser, address)
        held: list[Any] = []
        page.route("**/cordon", held.append)
        go(page, "nodes/node-1")
        open_cordon(page)
        page.locator("dialog [type=submit]").click()
        page.wait_for_selector("dialog [type=submit]:disabled >> text=Cordon …")
        page.keyboard.press("Escape")
        open_cordon(page)
        page.evaluate(KEEP_ANNOUNCED)
        held[0].fulfill(status=200, body="{}")
        page.wait_for_function("() => announced.some(text => text.endsWith('done'))")
        assert page.locator("dialog[open] form").count() == 1
        page.locator("dialog [type=submit]").click()
        page.wait_for_selector("dialog [type=submit]:disabled")
        page.keyboard.press("Escape")
        page.wait_for_selector("dialog[open]", state="detached")
        held[1].fulfill(status=409, body=REFUSED, content_type="application/problem+json")
        page.wait_for_selector("dialog[open] .problem >> text=somebody else was faster")
        page.context.close()


def test_a_dialog_that_is_reopened_immediately_keeps_its_form(browser: Any) -> None:
    with crowd(tasks_count=FEW) as (_, address):
        page = open_page(browser, address)
        go(page, "nodes/node-1")
        open_cordon(page)
        page.evaluate(
            """() => new Promise((resolve) => {
              const dialog = document.querySelector('dialog');
              dialog.addEventListener('close', () => resolve(), {once: true});
              dialog.close();
              document.querySelector('[data-action=cordon]').click();
            })"""
        )
        assert page.locator("dialog[open] form button:focus").count() == 1
        page.context.close()


def test_a_request_that_fails_while_its_dialog_closes_shows_the_error(browser: Any) -> None:
    with crowd(tasks_count=FEW) as (_, address):
        page = open_page(browser, address)
        page.evaluate(
            """async () => {
              const {ask} = await import('/console/dialog.js');
              const dialog = document.querySelector('dialog');
              ask({title: 'Test', verb: 'Run', run: async () => { dialog.close(); throw new Error(); }});
              const closed = new Promise((resolve) => dialog.addEventListener('close', resolve, {once: true}));
              dialog.querySelector('[type=submit]').click();
              await closed;
            }"""
        )
        assert page.locator("dialog[open] .problem >> text=No coordinator responded").count() == 1
        page.context.close()


def test_a_dismissed_plan_reopens_after_a_failure_and_is_retried_with_the_same_key(browser: Any) -> None:
    with crowd(tasks_count=FEW) as (_, address):
        page = open_page(browser, address)
        held: list[Any] = []
        page.route("**/v1/change", held.append)
        page.evaluate(OPEN_PLAN)
        page.wait_for_selector("[data-step=plan] [type=submit]:disabled")
        page.keyboard.type("web")
        page.locator("dialog [type=submit]").press("Enter")
        page.wait_for_selector("dialog [aria-disabled=true]:focus")
        assert page.get_by_role("button", name="Cancel").is_disabled()
        page.keyboard.press("Enter")
        page.keyboard.press("Escape")
        page.wait_for_selector("dialog[open]", state="detached")
        wait_for_requests(page, held, 1)
        held[0].abort()
        page.wait_for_selector("dialog[open] [role=alert] >> text=No coordinator responded")
        page.locator("dialog [type=submit]").press("Enter")
        page.keyboard.press("Escape")
        page.wait_for_selector("dialog[open]", state="detached")
        wait_for_requests(page, held, 2)
        held[1].fulfill(status=200, body="{}")
        page.wait_for_function("() => window.resultEnded")
        assert page.locator("dialog[open]").count() == 0
        first, second = (route.request.headers for route in held)
        assert first["idempotency-key"] == second["idempotency-key"]
        assert first["if-match"] == second["if-match"] == '"7"'
        page.context.close()


def test_a_part_that_got_no_answer_is_asked_for_again_and_keeps_what_it_had(browser: Any) -> None:
    with crowd(tasks_count=FEW) as (_, address):
        page = open_page(browser, address)
        lost: list[str] = []

        def lose(route: Any) -> None:
            lost.append(route.request.url)
            route.abort()

        page.route("**/revisions", lose, times=1)
        go(page, "workloads/default/work-1")
        page.wait_for_selector("text=No earlier revisions.")
        assert len(lost) == 1
        page.route("**/usage/tasks*", lose)
        while len(lost) < 2:
            page.wait_for_event("requestfailed")
        assert page.locator("section", has_text="Resource usage").inner_text().endswith("No running containers.")
        page.context.close()


def test_the_page_reloads_when_the_cluster_is_recreated(browser: Any) -> None:
    with crowd(tasks_count=FEW) as (made, address):
        page = open_page(browser, address)
        page.wait_for_selector("#link-facts >> text=cluster crowd")
        made.revision = 5
        made.cluster = "another"
        page.wait_for_selector("#link-facts >> text=cluster another")
        page.wait_for_function("() => performance.getEntriesByType('navigation')[0].type === 'reload'")
        page.context.close()


def test_a_user_bound_to_namespaces_sees_rollout_progress(browser: Any) -> None:
    with crowd(tasks_count=FEW, namespaces=("default",)) as (made, address):
        page = open_page(browser, address, "topology")
        page.wait_for_selector(".tiles >> text=1 task in your namespaces")
        go(page, "rollouts")
        page.wait_for_selector("td >> text=progressing")
        made.rollout_phase = "COMPLETED"
        page.wait_for_selector("td >> text=completed")
        go(page, "workloads/default/work-1")
        made.events = [{"id": "1", "atMs": "1", "kind": "WorkloadScaled", "subject": "workload/default/work-1"}]
        page.wait_for_selector("td >> text=service scaled")
        go(page, "workloads/secret/work-1")
        page.wait_for_selector("text=You can only access services in these projects: default.")
        assert page.locator(".problem:visible").count() == 0
        page.context.close()


def test_problems_are_shown_as_text_with_severity_age_fix_and_links(browser: Any) -> None:
    since_ms = str(int(time.time() - 600) * 1000)
    cause = {"id": "runtime-down/node-1", "kind": "runtime-down", "severity": "error", "sinceMs": since_ms}
    cause |= {"message": "node node-1: <b>Docker</b> is down", "fix": "Run `<i>start</i>` there.", "nodes": ["node-1"]}
    effect = {"id": "workload-degraded/default/work-1", "kind": "workload-degraded", "severity": "critical"}
    effect |= {"message": "default/work-1 is down", "causes": [cause["id"]], "workloads": ["default/work-1"]}
    unrelated = {"id": "few-voters", "kind": "few-voters", "severity": "warning", "message": "one voter"}
    with crowd(tasks_count=FEW, problems=[cause, effect, unrelated]) as (made, address):
        page = open_page(browser, address)
        first = page.wait_for_selector('[data-problem="runtime-down/node-1"]')
        expected = "error for 10 min Node node-1: <b>Docker</b> is down. Run <i>start</i> there. Node: node-1"
        assert first.inner_text().split() == expected.split()
        assert page.locator(".problems code").all_inner_texts() == ["<i>start</i>"]
        page.click(".problems a >> text=default/work-1")
        page.wait_for_selector("h1 >> text=work-1")
        assert page.locator(".problems .state").all_inner_texts() == ["error", "critical"]
        made.problems = []
        page.wait_for_selector(".problems li", state="detached")
        page.context.close()


def test_a_workload_page_shows_a_node_problem_whose_list_of_workloads_is_shortened(browser: Any) -> None:
    problem = {"id": "disk-pressure/node-1", "severity": "error", "message": "full", "workloads": ["default/work-0"]}
    with crowd(tasks_count=FEW, problems=[problem], explained_problems=[problem]) as (_, address):
        page = open_page(browser, address)
        go(page, "workloads/default/work-1")
        page.wait_for_selector("h1 >> text=work-1")
        assert "Full." in page.wait_for_selector('[data-problem="disk-pressure/node-1"]').inner_text()
        page.context.close()


def test_the_topology_says_that_a_rollout_failed_and_why(browser: Any) -> None:
    with crowd(tasks_count=FEW, rollout_phase="FAILED") as (_, address):
        page = open_page(browser, address, "topology")
        page.wait_for_selector("#wanting li >> text=rollout failed: it does not start")
        page.context.close()


def test_times_are_written_alike_wherever_one_looks_from(browser: Any) -> None:
    with crowd(tasks_count=FEW) as (_, address):
        page = open_page(browser, address, locale="en-US", timezone_id="UTC")
        written = page.evaluate("import('/console/format.js').then(({clock, moment}) => [clock(180e3), moment(180e3)])")
        assert written == ["00:03:00", "1970-01-01 00:03:00"]
        page.context.close()


def test_twenty_thousand_tasks_that_change_do_not_freeze_the_page(browser: Any, record_property: Any) -> None:
    with crowd() as (made, address):
        page = browser.new_context().new_page()
        page.goto(f"{address}#/topology")
        page.wait_for_function(f"() => document.querySelector('.zones')?.textContent.includes('{TASKS // 10} tasks')")
        used_s = count_thread_time(page)
        began_s = used_s()
        for _ in range(3):
            page.evaluate(SORT_ALL, TASKS)
        unit_s = (used_s() - began_s) / 3
        work = {}
        for route in ("tasks", "nodes", "topology"):
            go(page, route)
            page.wait_for_selector("table.list tbody tr[aria-rowindex]" if route != "topology" else ".zone")
            if route == "tasks":
                page.wait_for_function(f"() => document.querySelector('.count').textContent === '{TASKS}'")
                page.evaluate("document.querySelector('.listbox').scrollTop = 300000")
                page.wait_for_function("() => Number(document.querySelector('tr[aria-rowindex]').ariaRowIndex) > 10000")
            costs = []
            for _ in range(WINDOWS):
                told, began_s = made.told, used_s()
                page.wait_for_timeout(500)  # time for changes to be told: what is measured
                while made.told == told:
                    page.wait_for_timeout(50)
                costs.append((used_s() - began_s) / unit_s)
            work[route] = round(min(costs), 2)
            assert page.evaluate("document.querySelectorAll('*').length") < ELEMENTS_MAX
        print(f"{TASKS} tasks, {made.told} changes told: {work} times the work of sorting all")
        record_property("crowd", work)
        assert max(work.values()) < WORK_MAX
        page.context.close()


def test_a_part_of_the_page_that_does_not_arrive_is_asked_for_again(browser: Any) -> None:
    with crowd(tasks_count=FEW) as (_, address):
        page = browser.new_context().new_page()
        dropped: list[str] = []

        def drop(route: Any) -> None:
            if len(dropped) < 2:
                dropped.append(route.request.url)
                route.abort()
            else:
                route.continue_()

        page.route("**/projects/health.js", drop)
        page.goto(address)
        page.wait_for_selector("#link[data-phase=live]", state="attached", timeout=SHOWN_MS)
        assert len(dropped) == 2
        page.context.close()


DESCRIBE_FAILURE = """async options => {
  const {call} = await import('/console/api.js');
  const {describe} = await import('/console/dialog.js');
  const timeout = new DOMException('signal timed out', 'TimeoutError');
  if (options.expire) AbortSignal.timeout = () => AbortSignal.abort(timeout);
  return call('POST', '/v1/change', options).catch(error => [error.message, describe(error)]);
}"""
UNCERTAIN = {"detail": "the request timed out", "code": "commit-uncertain", "hint": "retry with the same key"}


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (None, "no coordinator responded in time"),
        (lambda route: route.abort(), "the connection was lost"),
        (lambda route: route.fulfill(status=502, body="Bad Gateway"), "the proxy cannot reach a coordinator"),
        (lambda route: route.fulfill(status=504, json=UNCERTAIN), "no coordinator responded in time"),
    ],
    ids=["page timeout", "reset", "proxy", "coordinator timeout"],
)
def test_only_a_write_without_a_response_may_have_been_applied(browser: Any, answer: Any, reason: str) -> None:
    with crowd(tasks_count=1) as (_, address):
        page = open_page(browser, address)
        if answer:
            page.route("**/v1/change", answer)
        for options in ({"body": {"dryRun": True}}, {"body": {}, "isRead": True}):
            described = page.evaluate(DESCRIBE_FAILURE, {**options, "expire": not answer})
            assert described == [reason, f"The data could not be loaded: {reason}."]
        _, text = page.evaluate(DESCRIBE_FAILURE, {"body": {}, "expire": not answer})
        assert "may still have been applied" in text or UNCERTAIN["hint"] in text
        page.context.close()


def test_a_read_is_sent_again_when_another_coordinator_responds_but_a_plain_write_is_not(
    browser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    start = """async () => {
      const {call} = await import('/console/api.js');
      window.results = Promise.all([{dryRun: true}, {}].map(body => call('POST', '/v1/change', {body})));
    }"""
    with crowd(tasks_count=1) as (fake, address):
        page, held = open_page(browser, address), []
        page.route("**/v1/change", lambda route: held.append(route))
        page.evaluate(start)
        wait_for_requests(page, held, 2)
        header = fake._header()
        monkeypatch.setattr(fake, "_header", lambda: {**header, "coordinatorId": "c2"})
        wait_for_requests(page, held, 3)
        write = next(route for route in held if route.request.post_data_json == {})
        write.fulfill(json={"by": "c1"})
        held[2].fulfill(json={"by": "c2"})
        assert page.evaluate("window.results") == [{"by": "c2"}, {"by": "c1"}]
        page.context.close()
