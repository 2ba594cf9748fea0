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
