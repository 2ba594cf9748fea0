"""The home page in states that are slow to produce in a real cluster. The coordinator is a fake."""

import pytest

from tests.integration.console_crowd import crowd
from tests.integration.console_page import go, open_page

pytestmark = pytest.mark.integration
BACKUP_FAILED = {
    "id": "volume-backup-failed/shop/data", "kind": "volume-backup-failed", "severity": "error",
    "message": "the backup of volume shop/data failed", "volumes": ["shop/data"],
    "fix": "Run `cloudless backup run shop/data`. Never run `cloudless volume failover other/data`.",
    "actions": [
        {"kind": "backup-run", "namespace": "shop", "name": "data", "command": "cloudless backup run shop/data"},
        {"kind": "from-a-later-release"},
    ],
}  # fmt: skip
BACKUP_SKIPPED = {
    "id": "volume-backup-skipped/k/data", "kind": "volume-backup-skipped", "severity": "warning",
    "message": "the default backup of volume k/data was skipped", "volumes": ["k/data"],
}  # fmt: skip


def build_project(namespace, *volumes, **counts):
    service = {"name": "db", "state": "RUNNING", "desired": 1, "running": 1, "ready": 1, **counts}
    return {"namespace": namespace, "services": [service], "routes": [], "volumes": volumes}


def build_volume(backup_ms=1, scheduled=True, standby=""):
    return {"name": "data", "lastBackupAtMs": str(backup_ms), "backupsScheduled": scheduled, "standbyState": standby}


@pytest.mark.parametrize("severity", ["error", "warning"])
def test_the_weakest_volume_determines_whether_data_is_protected(browser, severity):
    projects = {
        "No volumes": build_project("a"),
        "Backed up": build_project("b", build_volume()),
        "Backed up, with standby": build_project("c", build_volume(standby="READY")),
        "1 volume not backed up": build_project("d", build_volume(), build_volume(0, scheduled=False)),
        "First backup pending": build_project("e", build_volume(0)),
        "Backups not scheduled": build_project("f", build_volume(scheduled=False)),
        "Standby, but no backup": build_project("g", build_volume(0, scheduled=False, standby="READY")),
        "Standby not ready": build_project("h", build_volume(standby="LAGGING")),
        "Restored, next backup pending": build_project("i", build_volume(0) | {"hasOriginBackup": True}),
        "Backed up on the same server": build_project("j", build_volume() | {"isBackupOnOwnNode": True}),
        "Backups are skipped": build_project("k", build_volume(0)),
        "Backups are failing": build_project("shop", build_volume()),
    }
    problems = [BACKUP_FAILED | {"severity": severity}, BACKUP_SKIPPED]
    with crowd(tasks_count=1, projects=list(projects.values()), problems=problems) as (_, address):
        page = open_page(browser, address)
        for label, project in projects.items():
            page.locator(f"[data-project={project['namespace']}]").get_by_text(label, exact=True).wait_for()
        page.context.close()


@pytest.mark.parametrize(
    ("namespaces", "advice", "buttons"), [((), "Choose", ["Back up now"]), (("shop",), "Ask an operator to choose", [])]
)
def test_a_fix_is_offered_only_for_an_affected_object_and_a_sufficient_role(browser, namespaces, advice, buttons):
    with crowd(tasks_count=1, problems=[BACKUP_FAILED], namespaces=namespaces) as (_, address):
        page = open_page(browser, address)
        assert page.locator(".fix").inner_text().startswith(f"{advice} Back up now.")
        assert page.locator(".problems button").all_inner_texts() == buttons
        page.context.close()


def test_a_failing_project_moves_to_the_front_without_taking_the_focus(browser):
    with crowd(tasks_count=1, projects=[build_project(f"p{number:03}") for number in range(100)]) as (fake, address):
        page = open_page(browser, address)
        page.get_by_role("link", name="p001").focus()
        fake.projects[-1] = build_project("p099", state="DEGRADED", running=0, ready=0)
        page.wait_for_selector("[data-project=p099]:first-child .state.bad >> text=down")
        assert page.locator(":focus").inner_text() == "p001"
        page.keyboard.type("/p098")
        assert page.locator(".project h2").all_inner_texts() == ["p098"]
        page.context.close()


def test_a_stopped_service_is_shown_before_the_running_services(browser):
    project = build_project("shop", state="SCALED_TO_ZERO", desired=0, running=0, ready=0)
    project["services"][:0] = [build_project("shop", name=f"app-{number}")["services"][0] for number in range(7)]
    with crowd(tasks_count=1, projects=[project]) as (_, address):
        page = open_page(browser, address)
        page.locator(".project-title", has_text="partly stopped").wait_for()
        assert page.locator(".project-services a").first.inner_text() == "db"
        page.context.close()


def test_a_failed_read_is_not_shown_as_an_empty_list(browser):
    with crowd(tasks_count=1, projects=[build_project("shop")]) as (_, address):
        page = open_page(browser, address)
        page.wait_for_selector("[data-project=shop]")
        page.route("**/v1/projects*", lambda route: route.fulfill(status=503, json={"detail": "overloaded"}))
        page.get_by_text("The data below may be out of date: overloaded").wait_for()
        page.get_by_role("link", name="shop").click()
        page.get_by_text("The data could not be loaded: overloaded").wait_for()
        assert page.locator(".empty").count() == 0
        page.context.close()


def test_a_page_whose_code_fails_to_load_offers_a_reload(browser):
    with crowd(tasks_count=1) as (_, address):
        page = open_page(browser, address)
        page.route("**/views/topology.js", lambda route: route.abort(), times=1)
        go(page, "topology")
        page.get_by_role("button", name="Reload").click()
        page.wait_for_selector("[data-coordinator]")
        page.context.close()


def test_a_live_update_loses_neither_a_click_nor_the_button_that_opened_a_dialog(browser):
    with crowd(tasks_count=1) as (_, address):
        page = open_page(browser, address)
        page.evaluate("""async () => {
          const {redraw} = await import('/console/ui/live.js');
          const {button} = await import('/console/ui/components.js');
          const {showInfo} = await import('/console/dialog.js');
          const parent = document.createElement('div');
          document.body.prepend(parent);
          window.update = (text) => redraw(parent, button('Inspect', () => showInfo('Details')), text);
          update('first');
        }""")
        page.get_by_role("button", name="Inspect").hover()
        page.mouse.down()
        page.evaluate("update('second')")
        page.mouse.up()
        page.wait_for_selector("dialog[open]")
        page.get_by_text("second").wait_for()
        page.keyboard.press("Escape")
        page.wait_for_selector("button:focus >> text=Inspect")
        page.context.close()


def test_backups_are_not_reported_as_healthy_without_the_complete_list_of_problems(browser):
    with crowd(tasks_count=1, projects=[build_project("shop", build_volume())]) as (_, address):
        page = open_page(browser, address)
        status = page.request.get(f"{address}v1/cluster/status").json() | {"clusterProblemsOmitted": 1}
        for respond in (lambda route: route.fulfill(json=status), lambda route: route.abort()):
            page.get_by_text("Backed up", exact=True).wait_for()
            page.route("**/v1/cluster/status", respond)
            page.get_by_text("Backup health unknown").wait_for()
            page.locator(".project-title", has_text="health unknown").wait_for()
            page.unroute("**/v1/cluster/status")
        page.context.close()


def build_problem(problem_id, severity, **fields):
    return {"id": problem_id, "kind": problem_id.split("/")[0], "severity": severity, "message": problem_id, **fields}


def test_a_group_is_one_entry_that_hides_its_consequences_except_a_failover(browser):
    member = {"group": "node-offline/h2", "causes": ["node-offline/h2"]}
    problems = [
        build_problem(
            "node-offline/h2", "error", group="node-offline/h2", headline="shop is down", groupSeverity="critical"
        ),
        build_problem("workload-waiting/a/db", "critical", **member),
        build_problem("coordinator-down/h2", "error", **member),
        build_problem("volume-failed-over/a/db", "warning", **member),
    ]
    with crowd(tasks_count=1, problems=problems) as (_, address):
        page = open_page(browser, address)
        (more := page.get_by_role("button", name="Show 2 consequences")).wait_for()
        assert page.locator(".problems strong").all_inner_texts() == ["Shop is down.", "volume-failed-over/a/db."]
        assert page.locator(".problems .state").first.inner_text() == "critical"
        more.click()
        page.get_by_text("Follow the advice for the node").wait_for()
        page.context.close()


@pytest.mark.parametrize("namespaces", [(), ("shop",)])
def test_a_silenced_outage_stays_visible_and_only_an_operator_can_unsilence_it(browser, namespaces):
    outage = build_problem("route-failing/shop/db", "critical", workloads=["shop/db"], group="route-failing/shop/db")
    outage |= {"silencedUntilMs": "4000000000000", "silencedBy": "ann", "silenceReason": "<b>planned</b>"}
    with crowd(tasks_count=1, projects=[build_project("shop")], problems=[outage], namespaces=namespaces) as (
        _,
        address,
    ):
        page = open_page(browser, address)
        page.wait_for_selector("[data-project=shop].bad .state.bad >> text=down")
        assert page.locator(".silence").inner_text().endswith(": <b>planned</b>")
        assert page.locator(".problems button").all_inner_texts() == ([] if namespaces else ["Unsilence"])
        page.context.close()


def test_a_silence_stays_visible_after_its_problem_has_ended(browser):
    silence = {"problemId": "route-failing/shop/db", "namespace": "shop", "untilMs": "4000000000000", "reason": "known"}
    silences = [silence, silence | {"problemId": "node-offline/h1", "matched": True}]
    with crowd(tasks_count=1, projects=[build_project("shop")], silences=silences) as (_, address):
        page = open_page(browser, address)
        assert page.locator(".silence").inner_text().endswith(": known")
        page.get_by_role("button", name="Unsilence").click()
        page.get_by_text("Unsilence route-failing/shop/db").wait_for()
        page.context.close()


def test_a_missing_image_is_one_problem_and_a_failed_run_needs_attention(browser):
    release = {"number": "2", "status": "RELEASE_STATUS_FAILED", "reason": "no image", "createdBy": ""}
    shop = build_project("shop", state="UPDATING") | {"lastRelease": release}
    jobs = build_project("jobs", state="COMPLETED", lastRunFailed=True)
    problem = build_problem("workload-image-unavailable/shop/db", "error", workloads=["shop/db"])
    with crowd(tasks_count=1, projects=[shop, jobs], problems=[problem]) as (_, address):
        page = open_page(browser, address)
        page.wait_for_selector("[data-project=shop] >> text=update failed")
        page.wait_for_selector("[data-project=jobs].odd >> text=last run failed")
        assert page.locator("[data-problem]").count() == 1
        page.context.close()
