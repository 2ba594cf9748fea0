"""The console shows the coordinator's messages without the CLI's syntax, and its violations at their fields."""

import pytest

from tests.integration.console_crowd import crowd
from tests.integration.console_page import open_page

pytestmark = pytest.mark.integration
ADAPT = 'async ([name, text]) => (await import("./messages.js"))[name](text)'
OPEN_FORM = """async (problem) => {
  const [{ ask }, { ApiError }] = await Promise.all([import("./dialog.js"), import("./api.js")]);
  const fields = [
    { name: "maxLagS", label: "Lag limit", value: "1" },
    { name: "address", label: "Domain", value: "a", paths: ["ingress"] },
    { name: "port", label: "Port", value: "80", paths: ["ingress.port"] },
  ];
  const problems = [problem, { detail: "the volume is busy" }];
  ask({ title: "Test", verb: "Save", fields, run: () => { throw new ApiError(problems.shift(), 400); } });
}"""


@pytest.fixture(scope="module")
def page(browser):
    with crowd(tasks_count=1) as (_, address):
        page = open_page(browser, address, timezone_id="Europe/Berlin")
        yield page
        page.context.close()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("select a backup (`--id ID` or `--at TIME`), or try again", "select a backup, or try again"),
        ("use this time (`--at TIME`): 2026-01-14T15:59:30Z", "use this time: 2026-01-14 16:59:30"),
        ("no target; run `cloudless protect shop --backup-to URL`", "no target; use Settings > Backups"),
        ("Run `cloudless rollback --to 3` first", "Use “Roll back to release 3” first"),
        ("see docs/guides/backups.md#protect-backups-from-an-intruder.", "see the backups guide in the manual."),
        ("spec.ingress[1].allowFrom: port tcp-8000 is open", "ingress.allowFrom: port 8000 is open"),
        ("silenced by person/ann", "silenced by ann"),
    ],
)
def test_a_message_names_what_the_console_has(page, text, expected):
    assert page.evaluate(ADAPT, ["adaptMessage", text]) == expected


@pytest.mark.parametrize(
    "text",
    [
        "run `cloudless volume clone a b --at '2026-01-14T15:59:30Z'`",
        "run `cloudless backup key --check FILE`",
        "it is unknown; `cloudless backup target add disk /mnt` tests this",
        "GET /person/1 and /app/docs/guides/a.md failed in openapi.spec.js (--verbose)",
    ],
)
def test_a_command_without_a_control_and_the_text_of_a_user_stay(page, text):
    assert page.evaluate(ADAPT, ["adaptMessage", text]) == text


@pytest.mark.parametrize(
    ("hint", "expected"),
    [
        ("omit --user to run as the task's user", ""),
        ("add `--keep-secrets`", ""),
        ("restore only volume db (`--only`)", "restore only volume db"),
        ("run `cloudless namespace set shop --privileged`", "run `cloudless namespace set shop --privileged`"),
    ],
)
def test_a_hint_that_needs_an_option_is_omitted(page, hint, expected):
    assert page.evaluate(ADAPT, ["adaptHint", hint]) == expected


def test_a_violation_is_shown_at_its_field_until_the_next_attempt(page):
    fields = ("spec.ingress[1].port", "max_lag_s", "spec.ingress[1]", "freeze_timeout_s")
    page.evaluate(OPEN_FORM, {"problems": [{"field": field, "message": "is wrong"} for field in fields]})
    page.get_by_role("button", name="Save").click()
    page.locator("[name=maxLagS][aria-invalid]:focus").wait_for()
    at_fields = page.locator(".field [role=alert]").all_inner_texts()
    assert at_fields == ["Lag limit: is wrong", "Domain: is wrong", "Port: is wrong"]
    assert page.locator("dialog [role=alert]").all_inner_texts() == [*at_fields, "freeze timeout: is wrong"]

    page.get_by_role("button", name="Save").click()
    page.get_by_text("the volume is busy").wait_for()
    assert page.locator("dialog [role=alert], [aria-invalid]").count() == 1


TRACK_ROUTES = """async (steps) => {
  const { RolloutTracker } = await import("./changes/rollout_tracker.js");
  const tracker = new RolloutTracker({ namespace: "shop", name: "web" });
  const [fetchOriginal, nowOriginal] = [window.fetch, Date.now];
  const workload = { record: { spec: { service: { routes: [{}] } } } };
  const results = [];
  try {
    for (const [seconds, reason] of steps) {
      const body = { workload, outcome: { state: "succeeded" }, exposure: { unreadyHosts: { "a.test": reason } } };
      window.fetch = async (url, init) => `${url}`.includes("/web") ? Response.json(body) : fetchOriginal(url, init);
      Date.now = () => nowOriginal() + seconds * 1000;
      const { state, routeFaults } = await tracker.read();
      results.push([state, ...routeFaults]);
    }
  } finally {
    [window.fetch, Date.now] = [fetchOriginal, nowOriginal];
  }
  return results;
}"""


def test_the_wait_for_the_proxies_ends_with_a_warning_and_does_not_start_again(page):
    steps = [[0, "ordering"], [100, "ordering"], [200, "loading"], [300, "loading"], [400, "ordering"]]
    overdue = ["succeeded", "Not every proxy serves a.test yet."]
    assert page.evaluate(TRACK_ROUTES, steps) == [["pending"], ["pending"], ["pending"], overdue, ["succeeded"]]
