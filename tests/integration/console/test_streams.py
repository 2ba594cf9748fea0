"""The streams of the console with several tabs and with slow logs. The coordinator is a fake."""

import asyncio
import base64
import json

import pytest

from cloudless.adapters.http.messages import StreamingResponse
from tests.integration.console_crowd import BORN_MS, Crowd, crowd
from tests.integration.console_page import open_page, visit

pytestmark = pytest.mark.integration
LOGS = "projects/default/logs"
LINE = {"taskId": "web-a", "stream": "stdout", "atMs": BORN_MS, "data": base64.b64encode(b"crash\n").decode()}
HISTORY_END = {"historyComplete": True}
SET_HIDDEN = """hidden => {
  Object.defineProperty(document, 'hidden', {value: hidden, configurable: true});
  document.dispatchEvent(new Event('visibilitychange'));
}"""


@pytest.fixture
def messages(monkeypatch):
    """The messages of every log stream. The stream stays open after them."""
    messages, answer = [], Crowd.answer

    async def stream():
        for message in messages:
            yield f"data: {json.dumps(message)}\n\n".encode()
        await asyncio.Event().wait()

    async def answer_with_logs(self, request):
        if request.path == "/v1/logs":
            return StreamingResponse("text/event-stream", stream(), lambda: asyncio.sleep(0))
        return await answer(self, request)

    monkeypatch.setattr(Crowd, "answer", answer_with_logs)
    return messages


def test_hidden_tabs_release_their_connections(browser, messages):
    messages += [LINE, HISTORY_END]
    with crowd(tasks_count=1) as (_, address), browser.new_context() as context:
        # Long timers never fire, so that no timeout can release a connection.
        context.add_init_script("const set = setTimeout; window.setTimeout = (run, ms) => ms > 2e4 ? 0 : set(run, ms)")
        url = f"{address}console/#/{LOGS}"
        background = context.new_page()
        background.add_init_script(f"({SET_HIDDEN})(true)")
        visit(background, url, "#link[data-phase=paused]")
        for _ in range(3):
            visit(page := context.new_page(), url, ".log-status >> text=Following.")
            page.evaluate(SET_HIDDEN, True)
        background.evaluate(SET_HIDDEN, False)
        background.wait_for_selector("#link[data-phase=live]")
        background.wait_for_selector(".log-status >> text=Following.")
        page.wait_for_selector(".log-status >> text=Paused.")
        assert background.complaints == page.complaints == []


def test_a_search_shows_its_results_and_its_progress_before_it_ends(browser, messages):
    messages.append(LINE)
    with crowd(tasks_count=1) as (_, address):
        page = open_page(browser, address, f"{LOGS}?search=crash")
        page.wait_for_selector(".logs mark")
        page.get_by_text("have been read up to").wait_for()
        page.context.close()


def test_a_past_time_range_reports_missing_output(browser, messages):
    messages += [LINE, {"notice": "the log was rotated"}, HISTORY_END]
    with crowd(tasks_count=1) as (_, address):
        page = open_page(browser, address, f"{LOGS}?range=custom&to={BORN_MS - 86_400_000}")
        page.get_by_text("No lines.").wait_for()
        assert page.get_by_text("the log was rotated").is_visible()
        page.context.close()


def answer_download(page, *events):
    """Click Download, and answer with a stream that ends after these events. Return the list of saved files."""
    page.wait_for_selector(".log-status >> text=Following.")
    downloads = []
    page.on("download", lambda download: downloads.append(download))
    page.route("**/v1/logs?*", lambda route: route.fulfill(body="".join(f"{event}\n\n" for event in events)))
    page.get_by_role("button", name="Download").click()
    return downloads


@pytest.mark.parametrize(
    ("ending", "reason"),
    [((), "the connection was lost"), (('event: problem\ndata: {"detail": "c1 has stopped"}',), "c1 has stopped")],
)
def test_an_interrupted_download_gives_a_reason_and_no_file(browser, messages, ending, reason):
    messages.append(HISTORY_END)
    with crowd(tasks_count=1) as (_, address):
        page = open_page(browser, address, LOGS)
        downloads = answer_download(page, f"data: {json.dumps(LINE)}", *ending)
        page.get_by_text(f"The logs could not be downloaded: {reason}").wait_for()
        assert downloads == []
        page.context.close()


def test_a_download_with_missing_output_says_so_on_the_page_and_in_the_file(browser, messages):
    messages.append(HISTORY_END)
    with crowd(tasks_count=1) as (_, address):
        page = open_page(browser, address, LOGS)
        with page.expect_download() as download:
            answer_download(
                page, *(f"data: {json.dumps(part)}" for part in (LINE, {"notice": "n2 is offline"}, HISTORY_END))
            )
        page.get_by_text("The file lacks some output: n2 is offline").wait_for()
        assert download.value.path().read_text().startswith("# Warning: n2 is offline\n")
        page.context.close()
