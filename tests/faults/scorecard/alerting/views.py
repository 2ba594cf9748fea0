"""Read the cluster's problems as a user sees them in `status`, in the doctor and on the console's home page."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from tests.faults.scorecard.testbed import POLL_S, Testbed
from tests.integration.console_page import chromium, open_page
from tests.waiting import wait_until

VIEWS = ("status", "console", "doctor")
_READ_PROBLEMS = """() => {
  const more = document.querySelector('.problems .more button');
  if (more?.innerText.includes('more')) more.click();
  return [...document.querySelectorAll('[data-problem]')].filter((problem) => problem.checkVisibility())
    .map((problem) => [...problem.querySelectorAll('.fix')]
      .reduce((text, fix) => text.replace(fix.innerText, ''), problem.innerText))
    .join('\\n');
}"""


class Views:
    """Can be used from any thread. The console stays open without a reload, so it must update itself."""

    def __init__(self, testbed: Testbed) -> None:
        self._testbed = testbed
        self._browser_thread = ThreadPoolExecutor(1)  # Playwright's objects are bound to one thread.
        self._stack = ExitStack()

    def __enter__(self) -> Views:
        self._browser_thread.submit(self._open_console).result()
        return self

    def __exit__(self, *_: object) -> None:
        with self._browser_thread:
            self._browser_thread.submit(self._stack.close).result()

    def read(self, view: str) -> str:
        if view == "console":
            return self._browser_thread.submit(self._read_console).result()
        result = self._testbed.cluster.run(view)
        assert result.stdout or not result.returncode, f"`cloudless {view}` failed: {result.stderr}"
        return result.stdout

    def is_shown_as_healthy(self, project: str) -> bool:
        title = self._browser_thread.submit(self._page.inner_text, f"[data-project={project}] .project-title").result()
        return "healthy" in title.lower().split()

    def _read_console(self) -> str:
        self._page.wait_for_selector("#link[data-phase=live]", state="attached")
        assert not self._page.complaints, self._page.complaints
        return self._page.evaluate(_READ_PROBLEMS)

    def _open_console(self) -> None:
        log = self._testbed.directory / "console.log"
        self._stack.callback(self._testbed.cluster.spawn("console", "--no-browser", log=log).kill)
        browser = self._stack.enter_context(chromium())
        address = re.compile(r"console: (http\S+)\n")
        wait_until(lambda: address.search(log.read_text()), POLL_S)
        self._page = open_page(browser, address.findall(log.read_text())[0], reduced_motion="reduce")
